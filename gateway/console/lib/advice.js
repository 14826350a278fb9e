// Words the server's errors for the console. The server's own advice names commands and flags; this file names controls.

/** By `ErrorKind` in gateway/service/src/advice.rs. @type {Record<string, string>} */
const ADVICE = {
  Missing: "It may have been deleted.",
  NameTaken: "Choose another name.",
  TenantNotEmpty: "Delete its contents first. To delete everything at once, choose More, then Suspend, and delete the tenant as root.",
  TenantNotSuspended: "Choose More, then Suspend.",
  GroupNotEmpty: "Remove them under Members first.",
  PolicyAttached: "Detach it first, with Edit permissions on the Users or Groups page.",
  GrantEdited: "Delete it on the Policies page, and grant the bucket again.",
  TargetInUse: "Delete those rules first, on the Events tab of each bucket's settings.",
  TargetMissing: "Check the name. Root can add a target on the Event targets page.",
  TargetRestricted: "Root can allow yours on the Event targets page.",
  SiteMissing: "Check the name. Root can add a site on the Replication page.",
  SiteRestricted: "Root can allow yours on the Replication page.",
  SiteFailed: "Check that the site has this bucket, with versioning. Root can test the site on the Replication page.",
  SnapshotMissing: "It may have been deleted.",
  NeedsVersioning: "Enable it in the bucket's settings.",
  HasSnapshots: "First remove the snapshots and their schedule, on the Snapshots tab of the bucket's settings.",
  SiteInUse: "Delete its rules first, on the Replication tab of the bucket's settings.",
};

/** @param {{ message: string, kind?: string, cause?: string }} error `cause` is the message without its advice */
export function advised({ message, kind = "", cause }) {
  return cause ? `${cause.charAt(0).toUpperCase()}${cause.slice(1)}. ${ADVICE[kind] ?? ""}`.trim() : message;
}
