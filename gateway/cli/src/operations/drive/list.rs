//! `minikv drive ls`: a table of all drives, followed by what is wrong with them.

use comfy_table::{Table, presets};
use http::Method;
use minikv_admin::drives::{DriveLine, DriveListResponse};
use serde_json::json;

use super::PATH;
use crate::operations::cluster::ask;
use crate::operations::erasure::NO_DRIVES;
use crate::operations::status::size;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::{Output, visible};

pub(super) async fn run(target: &ConnectionArgs, output: Output) -> Result<(), Failure> {
    let list: DriveListResponse = ask(target, ClientCall::new(Method::GET).path(PATH)).await?;
    output.answer(|| text(&list), || json!(list))
}

fn text(response: &DriveListResponse) -> String {
    let list = &response.list;
    if list.drives.is_empty() {
        return NO_DRIVES.to_owned();
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header([
        "id", "node", "path", "state", "size", "used", "free", "errors", "rebuild", "data dir",
    ]);
    table.add_rows(list.drives.iter().map(|drive| {
        let mut copies = response.data_dir_copies.iter();
        let copy = copies.find(|copy| Some(copy.drive) == drive.id);
        row(drive, copy.map(|copy| copy.bytes))
    }));
    let mut text = format!("{}\n", table.trim_fmt());
    for drive in &list.drives {
        if let Some(problem) = &drive.problem {
            let line = format!("{} on node {}: {problem}", drive.path, drive.node);
            text.push_str(&format!("{}\n", visible(&line)));
        }
    }
    if !list.missing_groups.is_empty() {
        text.push_str("`used` and `rebuild` are incomplete, because some groups did not respond\n");
    }
    text
}

fn row(drive: &DriveLine, data_dir_bytes: Option<u64>) -> [String; 10] {
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    let left = Some(drive.rebuild_bytes).filter(|bytes| *bytes > 0);
    [
        or_dash(drive.id.map(|id| id.to_string())),
        drive.node.to_string(),
        visible(&drive.path),
        drive.state.clone(),
        size(drive.capacity),
        size(drive.fragment_bytes),
        or_dash(drive.free.map(size)),
        drive.errors.to_string(),
        or_dash(left.map(|bytes| format!("{} left", size(bytes)))),
        or_dash(data_dir_bytes.map(size)),
    ]
}
