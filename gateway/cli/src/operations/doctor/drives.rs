//! Checks the file systems of the drives of a server on this machine.

use std::path::Path;

use minikv_admin::drives::DriveList;
use minikv_admin::status::Status;

use super::{Finding, get, machine};
use minikv_client::connection::ServerConnection;
use minikv_client::exit::Failure;

const NAME: &str = "drives";

pub async fn look(target: &ServerConnection) -> Vec<Finding> {
    let found = unsuitable(target).await;
    found.unwrap_or_else(|failure| vec![Finding::fails(NAME, &failure)])
}

async fn unsuitable(target: &ServerConnection) -> Result<Vec<Finding>, Failure> {
    let status: Status = get(target, "/admin/v1/status").await?;
    if status.drives.is_none() {
        return Ok(Vec::new());
    }
    let list: DriveList = get(target, "/admin/v1/drives").await?;
    // Examining a failed drive could block.
    let own = list.drives.iter().filter(|drive| {
        drive.free.is_some() && u64::from_str_radix(&status.node, 16) == Ok(drive.node)
    });
    let fix = "replace it with a drive on a local disk with ext4 or XFS: see `minikv drive replace --help`";
    let found = own.filter_map(|drive| machine::unsuitable_file_system(Path::new(&drive.path)));
    Ok(found
        .map(|what| Finding::warns(NAME, format!("drive {what}"), fix))
        .collect())
}
