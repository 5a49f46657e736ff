//! What the answer of a database that speaks HTTP means for the points that it was sent.

use reqwest::{RequestBuilder, StatusCode};

use crate::connect::web::{Answer, exchange};
use crate::outputs::deliver::{Down, Sent};

/// Sends a request. `too_old` are the words by which the database refuses old points, with whatever status.
pub async fn send(request: Result<RequestBuilder, String>, too_old: &[&str]) -> Sent {
    let reply = exchange(request).await;
    match reply.answer {
        Answer::Taken => Sent::Taken,
        Answer::Later(why) | Answer::Refused(_, why) if too_old.iter().any(|words| why.contains(words)) => {
            Sent::TooOld(why)
        }
        Answer::Refused(_, why) if reply.retry_after.is_none() => Sent::Refused(why),
        Answer::Later(why)
            if reply.status == Some(StatusCode::INTERNAL_SERVER_ERROR) && reply.retry_after.is_none() =>
        {
            Sent::Failed(why)
        }
        Answer::Later(why) | Answer::Refused(_, why) => Sent::Later(Down { why, retry_after: reply.retry_after }),
    }
}
