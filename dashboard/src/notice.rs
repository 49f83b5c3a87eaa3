//! Says what a form has done. The address carries only a word of this list and a number, so that
//! nobody can make a link that puts a text of their own on a page.

use crate::format::counted;
use crate::params::Params;

pub(crate) fn text(query: &Params) -> Option<String> {
    let number = query.number("n").unwrap_or(0);
    let messages = counted(number, "message");
    Some(match query.get("done") {
        "declared" => "The queue is declared.".to_owned(),
        "paused" => "Delivery was paused. The queue still accepts messages.".to_owned(),
        "reconciled" => "The balance is right again.".to_owned(),
        "resumed" => "Delivery was resumed.".to_owned(),
        "sent" => format!("Message {number} was stored."),
        "purged" => format!("Purged {messages}."),
        "redriven" => format!("Redrove {messages}."),
        "redriven-some" => {
            format!(
                "Redrove {messages}. The others are still dead: they could not be moved, or the request ran out of time."
            )
        }
        "cancelled" => format!("Message {number} was deleted."),
        "cancelling" => format!("Message {number} is cancelled. Its worker may still finish it."),
        "run" => format!("Message {number} is ready now."),
        "not-waiting" => {
            format!("Message {number} was not delayed. Nothing was changed.")
        }
        "deleted" => "The queue was deleted.".to_owned(),
        "schedule-paused" => "The schedule was paused.".to_owned(),
        "schedule-resumed" => "The schedule was resumed. It runs at its next due time.".to_owned(),
        "revoked" => "The token was revoked.".to_owned(),
        "draining" => format!("Node {number} is draining."),
        "activated" => format!("Node {number} is active."),
        "leaving" => {
            format!("Node {number} is leaving. It is listed until its replicas have moved.")
        }
        "moving" => format!("A replica of shard {number} is moving."),
        _ => return None,
    })
}
