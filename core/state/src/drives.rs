//! The drives of the cluster and the choice of scheme, in group 0.
//!
//! Always true:
//! * a change applies only if its author saw the current rows of all drives;
//! * a drive keeps its number, and no other drive gets it.

use minikv_base::ids::{DriveId, GroupId};
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop};
use super::apply_result::{Done, TryAgain};
use super::keys;

/// The most drives that one entry changes.
const MAX_CHANGED: usize = 300;

impl ApplyContext<'_> {
    pub fn change_drives(&mut self, change: &wire::ChangeDrives) -> Result<Done, Stop> {
        if self.group.id != GroupId::DIRECTORY || change.drives.len() > MAX_CHANGED {
            return Err(Malformed("change of drives").into());
        }
        let key = keys::drive_settings();
        let mut settings: row::DriveSettings = self.ledger.row(&key)?.unwrap_or_default();
        if settings.revision != change.revision {
            return Err(TryAgain::StaleEpoch(settings.revision).into());
        }
        for drive in &change.drives {
            if drive.id == 0 || row::DriveState::try_from(drive.state).is_err() {
                return Err(Malformed("drive").into());
            }
            let key = keys::drive(DriveId(drive.id));
            let number = match self.ledger.row::<row::Drive>(&key)? {
                Some(known) => known.number,
                None => {
                    settings.last_number += 1;
                    settings.last_number
                }
            };
            let drive = row::Drive {
                number,
                ..drive.clone()
            };
            self.ledger.put_row(key, &drive)?;
        }
        settings.choice = change.choice.or(settings.choice);
        settings.revision += 1;
        self.ledger.put_row(key, &settings)?;
        Ok(Done::Number(settings.revision))
    }
}
