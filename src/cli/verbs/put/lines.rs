//! `put --lines` and `import`: sends lines to a gateway, which may restart meanwhile.
//!
//! Lines are sent in ordered batches, and an unacknowledged batch is resent. That is idempotent, because a line without
//! a time is stamped when it is read here.

use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, Stream, StreamExt};
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use reqwest::Response;
use reqwest::header::DATE;
use serde::Deserialize;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::client::retry::{Reconnect, is_transient};
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output;
use crate::verbs::put::duplicates::Duplicates;
use sensorctl_api::endpoints;
use sensorctl_api::model::{RefusedLines, StreamReply};
use sensorctl_api::request::{Call, Endpoint, Raw};
use sensorctl_api::text::chain;
use sensorctl_core::interface::event::RefusedCommand;
use sensorctl_formats::arrival::Arrivals;
use sensorctl_formats::json::{BATCH_MAX, untimed_channel, with_time};
use sensorctl_formats::lines::{Line, Lines};
use sensorctl_gateway::intake::wait_until;
use sensorctl_runtime::runner::AskError;
use sensorctl_values::time::Wall;

/// Bytes that are read at a time.
const CHUNK_BYTES: usize = 64 * 1024;
/// Approximate batch size in bytes.
const BATCH_BYTES: usize = 1 << 20;
/// If a batch is not acknowledged within this time, the next is sent concurrently.
const PIPELINE_AFTER: Duration = Duration::from_millis(100);
/// Maximum unacknowledged batches.
const WAITING_MAX: usize = 16;
/// Time allowed for a response beyond the gateway's acknowledgement timeout.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The gateway reports its time to the second. Within this difference the local clock may be more accurate.
const CLOCK_SKEW_MS: i64 = 2000;
/// The gateway's message for a normal end of input.
const ALL_READ: &str = "all was read";

/// A line of the answer to a batch.
#[derive(Deserialize)]
#[serde(untagged)]
enum Answer {
    Refused(RefusedLines),
    Ended(StreamReply),
}

/// Lines that are sent together.
#[derive(Default)]
struct Batch {
    text: Vec<u8>,
    /// The number of each line in the input.
    numbers: Vec<u64>,
}

/// The result of sending a batch.
struct BatchOutcome {
    refused: Vec<RefusedLines>,
    reply: StreamReply,
}

/// Sends lines of standard input until they end, with this query, and shows what is refused.
pub(super) async fn run(cx: &Context, query: &str, timeout: Duration) -> Result<(), CliError> {
    let input = stream::unfold((tokio::io::stdin(), vec![0; CHUNK_BYTES]), |(mut stdin, mut buffer)| async {
        let read = match stdin.read(&mut buffer).await {
            Ok(0) => return None,
            Ok(read) => Ok(buffer[..read].to_vec()),
            Err(error) => Err(error),
        };
        Some((read, (stdin, buffer)))
    });

    let mut duplicates = Duplicates::load(&cx.client()?, "**").await;
    let mut lines = Lines::default();
    let input = input.inspect(|read: &io::Result<Vec<u8>>| {
        lines.add(read.as_deref().unwrap_or_default());
        for line in lines.by_ref() {
            duplicates.check_line(&line);
        }
    });

    let outcome = send(cx, query, timeout, input).await;
    if let Some(last) = lines.end() {
        duplicates.check_line(&last);
    }
    outcome
}

/// Sends lines from any input. The timeout limits the wait for the gateway's acknowledgement.
pub(crate) async fn send(
    cx: &Context,
    query: &str,
    timeout: Duration,
    input: impl Stream<Item = io::Result<Vec<u8>>>,
) -> Result<(), CliError> {
    // All lines go to one gateway, since a channel belongs to the gateway that writes it.
    let (client, answer) = cx.client()?.pinned().await?;
    let endpoint = endpoints::WRITE_STREAM.with_encoded(query);
    let reconnect = Reconnect::default();
    let batch_sender = BatchSender { client, endpoint, timeout, reconnect, ahead_ms: Cell::new(0) };
    batch_sender.compare_clocks(&answer);

    let mut lines = Lines::default();
    let mut arrivals = Arrivals::after(batch_sender.now());
    let mut batch = Batch::default();
    let mut total = Total::default();
    let mut input = pin!(input);
    let mut waiting = FuturesUnordered::new();
    let mut late = pin!(sleep(PIPELINE_AFTER));
    let mut has_ended = false;
    let mut is_late = false;

    loop {
        // Send one request even without lines, to learn the gateway's name.
        let needs_empty_request = has_ended && waiting.is_empty() && total.reply.is_none();
        let has_more = !batch.numbers.is_empty() || needs_empty_request;
        if has_more && (waiting.is_empty() || is_late) {
            waiting.push(batch_sender.deliver(std::mem::take(&mut batch)));
            late.as_mut().reset(Instant::now() + PIPELINE_AFTER);
            is_late = false;
        }
        if has_ended && waiting.is_empty() {
            return total.conclude(cx);
        }

        tokio::select! {
            Some(answered) = waiting.next(), if !waiting.is_empty() => total.add(answered?),
            read = input.next(), if !has_ended && !batch.is_full() => match read {
                Some(read) => {
                    lines.add(&read.map_err(|error| CliError::because("the input cannot be read", &error))?);
                    let timed = assign_times(lines.by_ref().collect(), &mut arrivals, batch_sender.now()).await;
                    if let Err((line, error)) = batch.add(timed) {
                        total.refuse(&RefusedLines { line, to: None, error });
                        // Stop here: input without a newline would be read forever.
                        total.ended = Some("a line was too long".to_owned());
                        has_ended = true;
                    }
                }
                None => {
                    // Cannot fail: the remainder is below the line length limit.
                    let _ = batch.add(assign_times(lines.end().into_iter().collect(), &mut arrivals, batch_sender.now()).await);
                    has_ended = true;
                }
            },
            () = &mut late, if !is_late && !batch.numbers.is_empty() && waiting.len() < WAITING_MAX => is_late = true,
        }
    }
}

impl Batch {
    fn is_full(&self) -> bool {
        self.text.len() >= BATCH_BYTES || self.numbers.len() >= BATCH_MAX
    }

    /// Adds lines up to the first that is too long.
    ///
    /// # Errors
    /// The number of the overlong line, and the error message.
    fn add(&mut self, lines: Vec<(Line, Wall)>) -> Result<(), (u64, String)> {
        for (line, time) in lines {
            let text = line.text.map_err(|why| (line.number, why))?;
            self.text.extend_from_slice(&with_time(&text, time));
            self.text.push(b'\n');
            self.numbers.push(line.number);
        }
        Ok(())
    }

    /// Maps a line number in this batch to its number in the input.
    fn number(&self, line: u64) -> u64 {
        let index = usize::try_from(line).unwrap_or(usize::MAX).saturating_sub(1);
        self.numbers.get(index).copied().unwrap_or(line)
    }
}

/// Writes nothing. The answer names the gateway that would write.
pub(crate) fn empty_stream() -> Call<StreamReply> {
    endpoints::WRITE_STREAM.bytes("").answered_by()
}

/// Sends batches to the gateway.
struct BatchSender {
    client: Client,
    endpoint: Endpoint<Raw, Raw>,
    timeout: Duration,
    reconnect: Reconnect,
    /// How far the local clock is ahead of the gateway's.
    ahead_ms: Cell<i64>,
}

impl BatchSender {
    /// The time by the gateway's clock.
    fn now(&self) -> Wall {
        Wall::from_millis(u64::try_from(Timestamp::now().as_millisecond() - self.ahead_ms.get()).unwrap_or(0))
    }

    fn compare_clocks(&self, answer: &Response) {
        let date = answer.headers().get(DATE).and_then(|date| rfc2822::parse(date.to_str().ok()?).ok());
        let ahead = date.map_or(0, |date| Timestamp::now().as_millisecond() - date.timestamp().as_millisecond());
        // Ignore small changes: adjusting for each rounding error would reuse timestamps.
        if (ahead - self.ahead_ms.get()).abs() > CLOCK_SKEW_MS {
            self.ahead_ms.set(if ahead.abs() > CLOCK_SKEW_MS { ahead } else { 0 });
        }
    }

    /// Sends a batch until the gateway has confirmed it.
    async fn deliver(&self, batch: Batch) -> Result<BatchOutcome, CliError> {
        match self.attempt(&batch).await {
            Err(error) if is_transient(&error) => {
                self.reconnect.retry(&error, async || self.attempt(&batch).await).await
            }
            done => done,
        }
    }

    async fn attempt(&self, batch: &Batch) -> Result<BatchOutcome, CliError> {
        let call = self.endpoint.clone().bytes(batch.text.clone());
        let answer = self.client.send(&call.request, self.timeout + ANSWER_TIMEOUT).await?;
        self.compare_clocks(&answer);
        let text = answer.bytes().await.map_err(|error| {
            CliError::unreachable(format!("the connection to the gateway broke: {}", chain(&error)))
        })?;

        let mut refused = Vec::new();
        for line in text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let answer = serde_json::from_slice(line).map_err(|error| {
                CliError::because("this version of sensorctl does not understand the answer", &error)
            })?;
            match answer {
                Answer::Refused(lines) if is_transient_refusal(&lines.error) => {
                    return Err(CliError::unreachable(lines.error));
                }
                Answer::Refused(RefusedLines { line, to, error }) => {
                    let line = batch.number(line);
                    let to = to.map(|to| batch.number(to));
                    refused.push(RefusedLines { line, to, error });
                }
                Answer::Ended(reply) if reply.ended == ALL_READ => return Ok(BatchOutcome { refused, reply }),
                Answer::Ended(reply) => return Err(CliError::unreachable(reply.ended)),
            }
        }
        Err(CliError::unreachable("the gateway has ended the connection"))
    }
}

/// Pairs each line with the timestamp that it gets if it has none. Waits while a channel's lines come too fast.
async fn assign_times(lines: Vec<Line>, arrivals: &mut Arrivals, now: Wall) -> Vec<(Line, Wall)> {
    let channels: Vec<_> = lines.iter().map(|line| untimed_channel(line.text.as_ref().ok()?, now)).collect();
    let mut times = vec![now; lines.len()];
    arrivals.advance(now);
    let untimed = channels.iter().zip(&mut times).filter_map(|(channel, time)| Some((channel.as_ref()?, time)));
    wait_until(arrivals.assign(untimed), now).await;
    lines.into_iter().zip(times).collect()
}

/// Whether a refusal is transient: the gateway is overloaded, shutting down or starting.
fn is_transient_refusal(error: &str) -> bool {
    if error == RefusedCommand::HistoryBehind.to_string() {
        return true;
    }
    error == AskError::Stopped.to_string() || error == RefusedCommand::DiskBehind.to_string()
}

/// The combined result of all batches.
#[derive(Default)]
struct Total {
    taken: u64,
    refused: u64,
    /// Why reading stopped before the end of the input.
    ended: Option<String>,
    /// The last answer.
    reply: Option<StreamReply>,
}

impl Total {
    fn add(&mut self, mut answered: BatchOutcome) {
        self.taken += answered.reply.taken;
        for refused in &answered.refused {
            self.refuse(refused);
        }

        // Without `--ack`, batches may reach different levels, and the lowest counts.
        if let Some(earlier) = self.reply.take()
            && earlier.taken > 0
            && (earlier.ack == "memory" || answered.reply.taken == 0)
        {
            answered.reply.ack = earlier.ack;
        }
        self.reply = Some(StreamReply { taken: self.taken, ..answered.reply });
    }

    fn refuse(&mut self, refused: &RefusedLines) {
        self.refused += refused.to.map_or(1, |to| to - refused.line + 1);
        output::print_note(&refusal_text(refused));
    }

    fn conclude(self, cx: &Context) -> Result<(), CliError> {
        let Some(last) = self.reply else { return Err(CliError::unreachable("the gateway has not answered")) };
        let reply = StreamReply { refused: self.refused, ended: self.ended.unwrap_or(last.ended), ..last };
        report(cx, &reply)
    }
}

/// Prints the totals, and fails if some readings were refused.
pub(crate) fn report(cx: &Context, reply: &StreamReply) -> Result<(), CliError> {
    let StreamReply { taken, refused, .. } = *reply;
    if cx.format.is_for_people() {
        let ended = if reply.ended == ALL_READ { String::new() } else { format!("; ended: {}", reply.ended) };
        println!("{taken} taken by {}, {refused} refused{}", output::printable(&reply.node), output::printable(&ended));
    } else {
        output::print(cx.format, reply, std::slice::from_ref(reply), &[])?;
    }
    if refused > 0 { Err(CliError::silent(Kind::Failed)) } else { Ok(()) }
}

fn refusal_text(refused: &RefusedLines) -> String {
    match refused.to {
        None => format!("line {}: {}", refused.line, refused.error),
        Some(to) => format!("lines {} to {to}: {}", refused.line, refused.error),
    }
}
