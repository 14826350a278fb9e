//! Tells a leader whether this replica has all data that its rows reference. A learner must confirm
//! this before it becomes a full member.
//!
//! Always true:
//! * the response is immediate: either the result or the reason for waiting. It never starts a
//!   search while another is running;
//! * a replica that was complete as a learner stays complete: later claims add the data that it
//!   lacks to the list of missing copies, and a node on that list is never admitted.
//!
//! Elsewhere: the search (`search`), its results (`store::search`).

use minikv_base::ids::GroupId;
use minikv_proto::peer;
use minikv_state::read;
use minikv_storage::engine::EngineError;

use crate::group::Group;
use crate::store::search::Completeness;

/// Returns the index up to which this replica is complete, or 0 and a description of what is
/// missing.
pub async fn for_leader(group: &Group) -> Result<peer::Confirmed, EngineError> {
    let replica = &group.replica;
    let lacks = |what: String| peer::Confirmed {
        index: 0,
        lacks: what,
    };
    let complete = |index| peer::Confirmed {
        index,
        lacks: String::new(),
    };
    if group.floor() > 0 {
        let what = "the entries that it had before it left the group";
        return Ok(lacks(format!("{what}, up to {}", group.floor())));
    }
    minikv_base::planted!("admit-without-confirmation" => return Ok(complete(replica.applied())));
    if group.id == GroupId::DIRECTORY {
        // The directory's rows reference no data, so they need no search.
        return Ok(complete(replica.applied()));
    }
    // Data claimed before this replica joined is not on the list of missing copies, so a search is
    // needed.
    let since = read::member_since(&*replica.view(), replica.node.0)?;
    if since == 0 {
        return Ok(lacks("the entry that made it a learner".to_owned()));
    }
    Ok(match replica.searches.is_complete_since(since) {
        Completeness::Complete(index) => complete(index),
        Completeness::NotYet(what) => lacks(what),
        Completeness::Unknown => {
            replica.repair_queue.push_everything();
            lacks("a search of its rows, which is starting now".to_owned())
        }
    })
}
