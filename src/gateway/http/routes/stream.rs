//! `POST /v1/readings/stream`: one request that stays open, and sends a reading a line as they come.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, FuturesUnordered, StreamExt};

use crate::http::ask::written;
use crate::http::auth::revocation::Revoked;
use crate::http::body::discard;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::readings::{Acknowledged, PushQuery, ack_text, acknowledged, unconfirmed};
use crate::http::state::Api;
use crate::intake::channel_limit::TooManyChannels;
use crate::intake::{Submitted, append_channels_to_devices};
use sensorctl_api::model::{RefusedLines, StreamReply};
use sensorctl_core::interface::event::{Ack, RefusedCommand, Reply};
use sensorctl_formats::Readings;
use sensorctl_formats::json::{BATCH_MAX, read_line};
use sensorctl_formats::lines::{Line, Lines};
use sensorctl_runtime::runner::{AskError, answer};
use sensorctl_runtime::waiting::IdleTimer;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// How long a sender may send nothing, not even a space between lines.
const LINE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum unacknowledged batches. At the limit, reading pauses until one is acknowledged.
const WAITING_MAX: usize = 256;

/// Takes each line as soon as it is whole. The answer has a JSON line for each refusal, sent at once, and one at the end.
pub(super) async fn push(
    State(api): State<Api>,
    Query(query): Query<PushQuery>,
    body: Body,
) -> Result<Response, Failure> {
    let Acknowledged { ack, timeout } = acknowledged(query)?;
    let ingest = StreamIngest {
        api,
        ack,
        reached: None,
        timeout,
        body: body.into_data_stream(),
        silence: IdleTimer::new(LINE_TIMEOUT),
        lines: Lines::default(),
        waiting: FuturesUnordered::new(),
        outgoing: VecDeque::new(),
        taken: 0,
        refused: 0,
        ended: None,
        is_finished: false,
    };

    let answers = stream::unfold(ingest, |mut ingest| async move {
        let line = ingest.next().await?;
        Some((Ok::<_, !>(line), ingest))
    });
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(answers)).into_response())
}

/// What became of a batch: its lines, how many readings they had, and the node's answer.
type BatchOutcome = (RangeInclusive<u64>, u64, Result<Reply, AskError>);

struct StreamIngest {
    api: Api,
    ack: Ack,
    /// The lowest level at which a batch was acknowledged.
    reached: Option<Ack>,
    timeout: Duration,
    body: BodyDataStream,
    silence: IdleTimer,
    lines: Lines,
    waiting: FuturesUnordered<Pin<Box<dyn Future<Output = BatchOutcome> + Send>>>,
    /// Answers to be sent.
    outgoing: VecDeque<String>,
    taken: u64,
    refused: u64,
    /// Why nothing more is read.
    ended: Option<String>,
    is_finished: bool,
}

impl StreamIngest {
    /// The next line of the response; `None` at the end.
    async fn next(&mut self) -> Option<String> {
        loop {
            if let Some(line) = self.outgoing.pop_front() {
                return Some(line);
            }
            if self.is_finished {
                return None;
            }
            if self.waiting.is_empty()
                && let Some(ended) = self.ended.take()
            {
                self.is_finished = true;
                let rest = std::mem::replace(&mut self.body, Body::empty().into_data_stream());
                discard(false, Body::from_stream(rest));
                return Some(self.summary(ended));
            }

            let can_receive = self.ended.is_none() && self.waiting.len() < WAITING_MAX;
            self.silence.begin(LINE_TIMEOUT);
            tokio::select! {
                biased;
                Some(answered) = self.waiting.next(), if !self.waiting.is_empty() => self.on_answer(answered),
                received = self.body.next(), if can_receive => match received {
                    Some(Ok(bytes)) => self.on_bytes(&bytes).await,
                    // The last line may have arrived in part: it is not taken.
                    Some(Err(error)) if is_revoked(&error) => self.ended = Some(Revoked.to_string()),
                    Some(Err(error)) => self.ended = Some(format!("the connection broke: {error}")),
                    None => self.on_end().await,
                },
                () = &mut self.silence, if can_receive => {
                    let seconds = LINE_TIMEOUT.as_secs();
                    let kept = "a space or an empty line now and then keeps a quiet sender connected";
                    self.ended = Some(format!("nothing came for {seconds} s; {kept}"));
                }
            }
        }
    }

    async fn on_bytes(&mut self, bytes: &Bytes) {
        self.lines.add(bytes);
        let mut lines: Vec<Line> = self.lines.by_ref().collect();
        let too_long = lines.iter().position(|line| line.text.is_err());
        if let Some(last) = too_long {
            lines.truncate(last + 1);
        }

        self.take(lines).await;
        if too_long.is_some() {
            // A sender that never terminates a line would be read forever.
            self.ended.get_or_insert_with(|| "a line was too long".to_owned());
        }
    }

    async fn on_end(&mut self) {
        let last = self.lines.end();
        self.take(last.into_iter().collect()).await;
        self.ended.get_or_insert_with(|| "all was read".to_owned());
    }

    /// Gives lines to the node, in order.
    async fn take(&mut self, lines: Vec<Line>) {
        for batch in lines.chunks(BATCH_MAX) {
            let now = self.api.node.clock().now().wall;
            let mut readings = Readings::with_capacity(batch.len());
            let mut numbers = Vec::with_capacity(batch.len());
            for line in batch {
                match reading(line, now) {
                    Ok(reading) => {
                        readings.push(reading);
                        numbers.push(line.number);
                    }
                    Err(why) => self.refuse(line.number, why),
                }
            }

            let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return };
            if readings.is_empty() {
                continue;
            }

            append_channels_to_devices(&mut readings);
            self.api.intake.assign_times(&mut readings, now).await;
            let Submitted { reply, refused } = match self.api.intake.put(readings, self.ack).await {
                Ok(submitted) => submitted,
                Err(error) => return self.ended = Some(error.to_string()),
            };

            let count = numbers.len() - refused.map_or(0, |refused| self.refuse_new_channels(&refused, &numbers));
            let (lines, timeout) = (first.number..=last.number, self.timeout);
            let is_answered = !reply.is_empty();
            let outcome = async move { (lines, count as u64, answer(reply, timeout).await) };
            if is_answered {
                self.on_answer(outcome.await);
            } else {
                self.waiting.push(Box::pin(outcome));
            }
        }
    }

    /// Refuses lines, adjacent ones together, and returns their count. `numbers` are those of all readings of the batch.
    fn refuse_new_channels(&mut self, refused: &TooManyChannels, numbers: &[u64]) -> usize {
        let lines = Vec::from_iter(refused.positions.iter().map(|position| numbers[*position]));
        for run in lines.chunk_by(|a, b| a + 1 == *b) {
            self.refuse_many(run[0]..=run[run.len() - 1], run.len() as u64, refused.to_string());
        }
        lines.len()
    }

    fn on_answer(&mut self, (lines, count, answer): BatchOutcome) {
        match answer.map(written) {
            Ok(Ok((_, reached))) => {
                self.taken += count;
                if self.reached != Some(Ack::Memory) {
                    self.reached = Some(reached);
                }
            }
            Ok(Err(why)) => self.refuse_many(lines, count, why.to_string()),
            Err(error @ AskError::Stopped) => self.refuse_many(lines, count, error.to_string()),
            Err(error @ AskError::TimedOut(_)) => {
                let failure = unconfirmed(error, &self.api.node.params().node, "the lines", self.ack);
                self.refuse_many(lines, count, failure.into_message());
            }
        }
    }

    fn refuse(&mut self, line: u64, why: String) {
        self.refuse_many(line..=line, 1, why);
    }

    fn refuse_many(&mut self, lines: RangeInclusive<u64>, count: u64, error: String) {
        self.refused += count;
        let (line, to) = lines.into_inner();
        self.outgoing.push_back(json_line(&RefusedLines { line, to: Some(to).filter(|to| *to != line), error }));
    }

    fn summary(&self, ended: String) -> String {
        let node = self.api.node.params().node.to_string();
        let schema = "sensorctl/put-stream/v1".to_owned();
        let ack = ack_text(self.reached.unwrap_or(self.ack));
        json_line(&StreamReply { schema, node, ack, taken: self.taken, refused: self.refused, ended })
    }
}

fn is_revoked(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source()).any(|error| error.is::<Revoked>())
}

/// A line's reading.
///
/// # Errors
/// What is wrong with the line. It is refused alone, without the other lines of its batch.
fn reading(line: &Line, now: Wall) -> Result<(Channel, Reading), String> {
    let (channel, reading) = read_line(line.text.as_ref().map_err(Clone::clone)?, now)?;
    if channel.is_system() {
        return Err(RefusedCommand::SystemChannel(channel).to_string());
    }
    Ok((channel, reading))
}

fn json_line(content: &impl serde::Serialize) -> String {
    serde_json::to_string(content).expect("an answer is JSON") + "\n"
}
