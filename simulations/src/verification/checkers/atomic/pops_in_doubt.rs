//! Pops whose outcome only a leader knows. Without a majority, they stay open and delay a leave.

use headcount::{Command, Reply};

use crate::shared::plan::commands;
use crate::verification::history::RequestRecord;

/// Whether a request is a pop for which a leader may have removed an element that its caller did
/// not get.
pub(crate) fn is_pop_in_doubt(request: &RequestRecord) -> bool {
    let pop = commands::parse(&request.ask).filter(commands::is_pop);
    let (Some(pop), Some(begun)) = (pop, request.begun) else {
        return false;
    };
    match &request.answer {
        None => true,
        Some((_, Ok(Reply::Bulk(_) | Reply::Array(_)))) => false,
        // A blocking pop can time out without a reply.
        Some((_, Ok(_))) => matches!(pop, Command::Blpop { .. } | Command::Brpop { .. }),
        // One that was refused at once was never sent.
        Some((at, Err(_))) => *at != begun,
    }
}
