//! `headcount emit`: sends one packet to sockets and prints the delivery report.

use std::fmt::Display;
use std::io::Write as _;
use std::process::ExitCode;

use headcount::Emitter;
use serde::de::IgnoredAny;

use crate::args::EmitArgs;
use crate::node::credentials;

/// Sends the packet.
///
/// # Errors
/// A description of the failure.
pub(crate) async fn run(args: EmitArgs) -> Result<ExitCode, Box<dyn Display>> {
    let packet = build_packet(args.event.as_deref(), args.data).map_err(boxed)?;
    let (cluster, key) = credentials(args.client).map_err(boxed)?;
    let connected = match key {
        Some(key) => Emitter::connect_with_key(&cluster, key, args.connect).await,
        None => Emitter::connect_to(&cluster, args.connect).await,
    };
    let emitter = connected.map_err(boxed)?.application(args.application);
    let node = emitter.node().unwrap_or_default();
    let all = emitter.namespace(args.namespace).except(args.except);
    let selection = if args.room.is_empty() {
        all
    } else {
        all.to(args.room)
    };
    let sockets = selection.broadcast(packet).await.map_err(boxed)?;
    let failed = emitter.failed();
    let mut report = format!(
        "sockets reached: {sockets}, through {node}; nodes tried: {}",
        failed.len() + 1
    );
    for (node, reason) in &failed {
        report.extend(["\n  ", node, ": ", reason]);
    }
    // The packet has been sent, so a closed standard output is not an error.
    let _ = writeln!(std::io::stdout(), "{report}");
    Ok(ExitCode::SUCCESS)
}

/// Builds the packet: the data unchanged, or a JSON array of the event name and its data.
fn build_packet(event: Option<&str>, data: Option<String>) -> Result<String, String> {
    let Some(event) = event else {
        return Ok(data.unwrap_or_default());
    };
    if Emitter::RESERVED_EVENTS.contains(&event) {
        return Err(format!(
            "the event name {event:?} is reserved by Socket.IO; choose another"
        ));
    }
    let event = serde_json::Value::from(event);
    let Some(data) = data else {
        return Ok(format!("[{event}]"));
    };
    // Validate without re-encoding, so that numbers keep all their digits.
    match serde_json::from_str::<IgnoredAny>(&data) {
        Ok(_) => Ok(format!("[{event},{}]", data.trim())),
        Err(error) => Err(format!(
            "the event data is not valid JSON: {error}; a string needs its own quotes, as in \
             '\"text\"'"
        )),
    }
}

fn boxed(reason: impl Display + 'static) -> Box<dyn Display> {
    Box::new(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_becomes_a_json_array_and_plain_data_is_sent_unchanged() {
        let packet = |event, data: &str| build_packet(event, Some(data.to_owned()));
        assert_eq!(
            packet(Some("score"), r#"{"n":1}"#).unwrap(),
            r#"["score",{"n":1}]"#
        );
        assert_eq!(
            packet(Some("say \"hi\""), " 12345678901234567890123 ").unwrap(),
            r#"["say \"hi\"",12345678901234567890123]"#
        );
        assert_eq!(build_packet(Some("tick"), None).unwrap(), r#"["tick"]"#);
        assert_eq!(packet(None, "{n:1}").unwrap(), "{n:1}");
        for wrong in ["{n:1}", "text", "", "1,2", "{\"n\":1"] {
            assert!(
                packet(Some("score"), wrong)
                    .unwrap_err()
                    .contains("not valid JSON"),
                "{wrong}"
            );
        }
    }

    #[test]
    fn a_reserved_event_name_is_rejected() {
        let refused = build_packet(Some("disconnect"), None).unwrap_err();
        assert!(refused.contains("\"disconnect\""), "{refused}");
        // Data without an event name is not specific to Socket.IO.
        assert_eq!(
            build_packet(None, Some("disconnect".to_owned())).unwrap(),
            "disconnect"
        );
    }
}
