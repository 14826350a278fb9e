//! Decides the next step of a group's membership change. Pure code, with no clock or network.
//!
//! ```text
//!   rows       Learner(D) ─────────────────────── Admit(D, retire A) ─────────────────────── Retired(A)
//!   openraft                add D as a learner                          {..A} ─ joint ─ {..D}
//!   node D                  gets log or snapshot, fetches chunks, confirms that it has everything
//! ```
//! Always true:
//! * each step is decided from the current state, so a new leader resumes where the previous one
//!   stopped;
//! * openraft's membership follows the group's rows: it changes after `Admit`, and `Retired` is
//!   proposed once a majority of the new members has committed the change;
//! * `Retired` and `CancelAdmit` carry the term of the leader that observed openraft's membership.
//!   They are ignored in a later term, because another leader may have continued the change while
//!   they were in flight;
//! * a single-node group gains both other members at once. It never settles at two members;
//! * a leader that is being removed transfers its leadership first.
//!
//! Elsewhere: which nodes should host a group (`shard::planner`), the effect of the entries
//! (`state::members`), executing the steps (`membership_driver`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_proto::row::{self, MemberRole};

/// The leader's view of its group when it decides on a step.
#[derive(Clone, Debug)]
pub(crate) struct ObservedMembership {
    pub this: u64,
    /// According to the group's rows.
    pub members: Vec<row::Member>,
    /// openraft's voters: two sets during a joint membership change.
    pub voters: Vec<BTreeSet<u64>>,
    /// openraft's learners.
    pub learners: BTreeSet<u64>,
    /// Whether openraft's membership is committed.
    pub is_committed: bool,
    /// The nodes that should host the group. `None`: unknown.
    pub wanted: Option<BTreeSet<u64>>,
    /// Learners that are fully caught up, with the entry index that each confirmed.
    pub confirmed: BTreeMap<u64, u64>,
    /// For each learner, the sequence number of the last step attempted for it, successful or not.
    /// A learner without any step has no entry.
    pub turns: BTreeMap<u64, u64>,
}

impl ObservedMembership {
    /// The node whose last step is oldest, so that a dead or lagging learner does not delay the
    /// others.
    fn first<'a>(&self, nodes: impl Iterator<Item = &'a u64>) -> Option<u64> {
        let turn = |node: &u64| self.turns.get(node).copied().unwrap_or_default();
        nodes.copied().min_by_key(|node| (turn(node), *node))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MembershipStep {
    /// Nothing to do, or openraft is still working.
    Rest,
    /// Record this node as a learner in the group's rows, so that it receives everything claimed
    /// from now on.
    Learner(u64),
    /// Add this learner to openraft, which then sends it the log.
    AddLearner(u64),
    /// Ask this learner whether it is fully caught up.
    Confirm(u64),
    /// Promote this learner to member, and mark `retire` (0: none) as leaving.
    Admit {
        node: u64,
        retire: u64,
        confirmed: u64,
    },
    /// Transfer leadership to one of these nodes.
    TransferLeadership(BTreeSet<u64>),
    /// Make these nodes openraft's voters.
    ChangeVoters(BTreeSet<u64>),
    /// The change is complete, and this node (0: none) is no longer a member.
    Retired(u64),
    /// This learner or new member is no longer wanted.
    Cancel(u64),
    /// Remove a learner from openraft.
    RemoveLearner(u64),
}

/// The next step of a group that this node leads.
pub fn next(observed: &ObservedMembership) -> MembershipStep {
    let with = |roles: &[MemberRole]| -> BTreeSet<u64> {
        let has = |member: &&row::Member| roles.iter().any(|role| *role as i32 == member.role);
        let members = observed.members.iter();
        members.filter(has).map(|member| member.node).collect()
    };
    use MemberRole::{Admitted, Learner, Member, Retiring};
    let (before, after) = (with(&[Member, Retiring]), with(&[Member, Admitted]));
    let (coming, leaving, learners) = (with(&[Admitted]), with(&[Retiring]), with(&[Learner]));
    if before.is_empty() {
        // The group is not formed yet.
        return MembershipStep::Rest;
    }
    if coming.is_empty() && leaving.is_empty() {
        let settled = minikv_base::planted!(
            "openraft-before-the-state",
            true,
            observed.voters == [after.clone()]
        );
        return match settled {
            true => begin(observed, &after, &learners),
            false => MembershipStep::ChangeVoters(after),
        };
    }
    if observed.voters == [before.clone()] && before != after {
        return go_on(observed, &before, &after, &coming, &leaving, &learners);
    }
    if observed.voters != [after.clone()] {
        return MembershipStep::ChangeVoters(after);
    }
    match observed.is_committed {
        true => MembershipStep::Retired(leaving.first().copied().unwrap_or(0)),
        false => MembershipStep::Rest,
    }
}

/// The next step when the group's rows show no change in progress.
fn begin(
    observed: &ObservedMembership,
    members: &BTreeSet<u64>,
    learners: &BTreeSet<u64>,
) -> MembershipStep {
    let Some(wanted) = &observed.wanted else {
        return MembershipStep::Rest;
    };
    if let Some(unwanted) = learners.difference(wanted).next() {
        return MembershipStep::Cancel(*unwanted);
    }
    if let Some(unknown) = observed.learners.difference(learners).next() {
        return MembershipStep::RemoveLearner(*unknown);
    }
    let known: BTreeSet<u64> = members.union(learners).copied().collect();
    if let Some(missing) = wanted.difference(&known).next() {
        return MembershipStep::Learner(*missing);
    }
    let leaving = members.difference(wanted).next().copied();
    // If the group grows, all learners are admitted together.
    let all = wanted.len() > members.len();
    minikv_base::planted!("openraft-before-the-state" => if observed.voters != [wanted.clone()] {
        return MembershipStep::ChangeVoters(wanted.clone());
    });
    admit(observed, learners, all, leaving.unwrap_or(0))
}

/// The next step when a learner has been admitted but openraft's membership has not changed yet.
fn go_on(
    observed: &ObservedMembership,
    before: &BTreeSet<u64>,
    after: &BTreeSet<u64>,
    coming: &BTreeSet<u64>,
    leaving: &BTreeSet<u64>,
    learners: &BTreeSet<u64>,
) -> MembershipStep {
    if let Some(wanted) = &observed.wanted {
        if let Some(unwanted) = coming.difference(wanted).next() {
            return MembershipStep::Cancel(*unwanted);
        }
        if let (Some(coming), false) = (coming.first(), leaving.is_disjoint(wanted)) {
            // The retiring node is staying after all. openraft has changed nothing yet, so the
            // change restarts.
            return MembershipStep::Cancel(*coming);
        }
        if after.len() < wanted.len() {
            // The group must not settle at two members, so admit the other learners first.
            let known: BTreeSet<u64> = after.union(learners).copied().collect();
            if let Some(unwanted) = learners.difference(wanted).next() {
                return MembershipStep::Cancel(*unwanted);
            }
            if let Some(missing) = wanted.difference(&known).next() {
                return MembershipStep::Learner(*missing);
            }
            return admit(observed, learners, true, 0);
        }
    }
    if let Some(unheard) = coming.difference(&observed.learners).next() {
        return MembershipStep::AddLearner(*unheard);
    }
    let staying: BTreeSet<u64> = before.intersection(after).copied().collect();
    if leaving.contains(&observed.this) && !staying.is_empty() {
        return MembershipStep::TransferLeadership(staying);
    }
    MembershipStep::ChangeVoters(after.clone())
}

/// Admits the next ready learner, or takes a step toward that. If `all` is set, no learner is
/// admitted until all are ready.
fn admit(
    observed: &ObservedMembership,
    learners: &BTreeSet<u64>,
    all: bool,
    retire: u64,
) -> MembershipStep {
    let (ready, unready): (BTreeSet<u64>, BTreeSet<u64>) = learners.iter().partition(|node| {
        observed.learners.contains(node) && observed.confirmed.contains_key(node)
    });
    match (observed.first(ready.iter()), observed.first(unready.iter())) {
        (Some(node), unready) if unready.is_none() || !all => MembershipStep::Admit {
            node,
            retire,
            confirmed: observed.confirmed.get(&node).copied().unwrap_or_default(),
        },
        (_, Some(unready)) => match observed.learners.contains(&unready) {
            true => MembershipStep::Confirm(unready),
            false => MembershipStep::AddLearner(unready),
        },
        _ => MembershipStep::Rest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group's rows and its openraft, changed step by step.
    #[derive(Clone)]
    struct Driven {
        observed: ObservedMembership,
        index: u64,
    }

    fn set(nodes: &[u64]) -> BTreeSet<u64> {
        nodes.iter().copied().collect()
    }

    impl Driven {
        fn group(members: &[u64], wanted: &[u64]) -> Driven {
            let member = |node: &u64| row::Member {
                node: *node,
                role: MemberRole::Member as i32,
                since_index: 1,
            };
            Driven {
                observed: ObservedMembership {
                    this: members[0],
                    members: members.iter().map(member).collect(),
                    voters: vec![set(members)],
                    learners: BTreeSet::new(),
                    is_committed: true,
                    wanted: Some(set(wanted)),
                    confirmed: BTreeMap::new(),
                    turns: BTreeMap::new(),
                },
                index: 10,
            }
        }

        fn role(&mut self, node: u64) -> Option<&mut row::Member> {
            let members = &mut self.observed.members;
            members.iter_mut().find(|member| member.node == node)
        }

        /// Performs the next step as the group and openraft would. Returns false if no step is
        /// left.
        fn step(&mut self) -> bool {
            self.index += 1;
            let step = next(&self.observed);
            match step {
                MembershipStep::Rest => return false,
                MembershipStep::Learner(node) => {
                    self.observed.members.push(row::Member {
                        node,
                        role: MemberRole::Learner as i32,
                        since_index: self.index,
                    });
                    self.observed.members.sort_by_key(|member| member.node);
                }
                MembershipStep::AddLearner(node) => _ = self.observed.learners.insert(node),
                MembershipStep::Confirm(node) => {
                    assert!(
                        self.observed.learners.contains(&node),
                        "openraft does not replicate to this learner"
                    );
                    self.observed.confirmed.insert(node, self.index);
                }
                MembershipStep::Admit { node, retire, .. } => {
                    let member = self.role(node).expect("a learner");
                    assert_eq!(member.role, MemberRole::Learner as i32);
                    member.role = MemberRole::Admitted as i32;
                    if retire != 0 {
                        let leaving = self.role(retire).expect("a member");
                        assert_eq!(leaving.role, MemberRole::Member as i32);
                        leaving.role = MemberRole::Retiring as i32;
                    }
                    self.observed.confirmed.remove(&node);
                }
                MembershipStep::TransferLeadership(to) => {
                    assert!(!to.contains(&self.observed.this));
                    self.observed.this = *to.first().expect("a transfer target");
                }
                MembershipStep::ChangeVoters(to) => {
                    assert_ne!(to.len(), 2, "the group settled at two voters");
                    match self.observed.voters.len() {
                        1 => self.observed.voters.push(to),
                        _ => self.observed.voters = vec![to],
                    }
                    let voters: BTreeSet<u64> =
                        self.observed.voters.iter().flatten().copied().collect();
                    self.observed.learners.retain(|node| !voters.contains(node));
                }
                MembershipStep::Retired(_) => {
                    let members = &mut self.observed.members;
                    members.retain(|member| member.role != MemberRole::Retiring as i32);
                    for member in members {
                        if member.role == MemberRole::Admitted as i32 {
                            member.role = MemberRole::Member as i32;
                        }
                    }
                }
                MembershipStep::Cancel(node) => {
                    let members = &mut self.observed.members;
                    members.retain(|member| member.node != node);
                    let admitted =
                        |member: &row::Member| member.role == MemberRole::Admitted as i32;
                    if !members.iter().any(admitted) {
                        for member in members {
                            if member.role == MemberRole::Retiring as i32 {
                                member.role = MemberRole::Member as i32;
                            }
                        }
                    }
                    self.observed.confirmed.remove(&node);
                }
                MembershipStep::RemoveLearner(node) => _ = self.observed.learners.remove(&node),
            }
            true
        }

        fn rest(&mut self) {
            for _ in 0..100 {
                if !self.step() {
                    return;
                }
            }
            panic!("the membership never settles: {:?}", self.observed);
        }

        fn assert_is(&self, nodes: &[u64]) {
            assert_eq!(self.observed.voters, [set(nodes)]);
            assert!(self.observed.learners.is_empty(), "{:?}", self.observed);
            let members = self.observed.members.iter();
            let members: Vec<(u64, i32)> =
                members.map(|member| (member.node, member.role)).collect();
            let expected: Vec<(u64, i32)> = nodes.iter().map(|node| (*node, 0)).collect();
            assert_eq!(members, expected);
        }
    }

    const CHANGES: [(&[u64], &[u64]); 7] = [
        (&[1], &[1, 2, 3]),
        (&[1, 2, 3], &[1, 2, 3, 4, 5]),
        (&[1], &[2, 3, 4]),
        (&[1, 2, 3], &[1, 2, 4]),
        (&[1, 2, 3], &[2, 3, 4]),
        (&[1, 2, 3], &[4, 5, 6]),
        (&[1, 2, 3, 4, 5], &[1, 2, 3, 6, 7]),
    ];

    #[test]
    fn group_converges_on_the_wanted_members() {
        for (from, to) in CHANGES {
            let mut group = Driven::group(from, to);
            group.rest();
            group.assert_is(to);
        }
    }

    /// The leader dies after any step. Its successor does not know which learners had confirmed.
    #[test]
    fn new_leader_resumes_the_membership_change() {
        for (from, to) in CHANGES {
            for dies_after in 0..40 {
                let mut group = Driven::group(from, to);
                for _ in 0..dies_after {
                    group.step();
                }
                group.observed.confirmed.clear();
                let voters: BTreeSet<u64> =
                    group.observed.voters.iter().flatten().copied().collect();
                group.observed.this = *voters.last().expect("voters");
                group.rest();
                group.assert_is(to);
            }
        }
    }

    /// Node 4 is dead, never ready or rejected, and node 5's steps fail a few times. Node 5 still
    /// becomes a member.
    #[test]
    fn unready_learner_does_not_block_others() {
        for dies_after in 0..10 {
            for fails in 0..6 {
                let mut group = Driven::group(&[1, 2, 3], &[1, 4, 5]);
                for _ in 0..dies_after {
                    group.step();
                }
                group.observed.confirmed.remove(&4);
                let mut left = fails;
                for turn in 1..60 {
                    let step = next(&group.observed);
                    let of_4 = matches!(
                        step,
                        MembershipStep::AddLearner(4) | MembershipStep::Confirm(4)
                    );
                    let of_5 = matches!(
                        step,
                        MembershipStep::AddLearner(5) | MembershipStep::Confirm(5)
                    );
                    if let MembershipStep::AddLearner(node) | MembershipStep::Confirm(node) = step {
                        group.observed.turns.insert(node, turn);
                    }
                    if of_5 && left > 0 {
                        left -= 1;
                    } else if !of_4 {
                        group.step();
                    }
                }
                let is_member = |member: &row::Member| {
                    member.node == 5 && member.role == MemberRole::Member as i32
                };
                let members = &group.observed.members;
                assert!(members.iter().any(is_member), "{:?}", group.observed);
                group.rest();
                group.assert_is(&[1, 4, 5]);
            }
        }
    }

    /// A learner that is repeatedly rejected is retried after the others.
    #[test]
    fn rejected_learner_does_not_block_others() {
        let mut group = Driven::group(&[1, 2, 3], &[1, 4, 5]);
        for turn in 1..60 {
            let step = next(&group.observed);
            match step {
                MembershipStep::AddLearner(node)
                | MembershipStep::Confirm(node)
                | MembershipStep::Admit { node, .. } => {
                    group.observed.turns.insert(node, turn);
                }
                _ => {}
            }
            match step {
                MembershipStep::Admit { node: 4, .. } => _ = group.observed.confirmed.remove(&4),
                _ => _ = group.step(),
            }
        }
        let is_member =
            |member: &row::Member| member.node == 5 && member.role == MemberRole::Member as i32;
        let members = &group.observed.members;
        assert!(members.iter().any(is_member), "{:?}", group.observed);
    }

    /// A drain is canceled after other nodes were admitted to replace the drained one.
    #[test]
    fn retiring_member_can_stay_after_a_canceled_drain() {
        for after in 0..20 {
            let mut group = Driven::group(&[1], &[2, 3, 4]);
            for _ in 0..after {
                group.step();
            }
            if group.observed.voters == [set(&[1])] {
                group.observed.wanted = Some(set(&[1, 3, 4]));
                group.rest();
                group.assert_is(&[1, 3, 4]);
            }
        }
    }

    /// The wanted nodes change in the middle of a membership change. No node is left between two roles.
    #[test]
    fn change_that_is_no_longer_wanted_is_undone() {
        for (from, to) in CHANGES {
            for after in 0..40 {
                let mut group = Driven::group(from, to);
                for _ in 0..after {
                    group.step();
                }
                let members = group.observed.members.clone();
                let settled = group.observed.voters.len() == 1;
                let three: BTreeSet<u64> = match settled && group.observed.voters == [set(from)] {
                    // openraft has not changed yet, so revert.
                    true => set(from),
                    false => set(&[3, 8, 9]),
                };
                group.observed.wanted = Some(three.clone());
                group.rest();
                let nodes: Vec<u64> = three.into_iter().collect();
                if nodes.len() >= group.observed.voters[0].len() {
                    group.assert_is(&nodes);
                }
                drop(members);
            }
        }
    }

    /// The learner that the change waits for is removed from the cluster.
    #[test]
    fn removed_learner_is_canceled() {
        let mut group = Driven::group(&[1, 2, 3], &[1, 2, 4]);
        group.step();
        group.step();
        assert_eq!(next(&group.observed), MembershipStep::Confirm(4));
        group.observed.wanted = Some(set(&[1, 2, 3]));
        assert_eq!(next(&group.observed), MembershipStep::Cancel(4));
        group.rest();
        group.assert_is(&[1, 2, 3]);
    }

    /// A joint membership needs two majorities, so it is completed even if the directory is
    /// unreadable.
    #[test]
    fn joint_membership_completes_without_the_directory() {
        let mut group = Driven::group(&[1, 2, 3], &[2, 3, 4]);
        while group.observed.voters.len() == 1 {
            assert!(group.step());
        }
        group.observed.wanted = None;
        group.rest();
        group.assert_is(&[2, 3, 4]);
    }

    /// A leader that is being removed first transfers its leadership, if any member remains.
    #[test]
    fn leader_does_not_retire_itself() {
        let mut group = Driven::group(&[1, 2, 3], &[2, 3, 4]);
        while !matches!(next(&group.observed), MembershipStep::TransferLeadership(_)) {
            assert!(group.step(), "it never transferred its leadership");
        }
        assert_eq!(
            next(&group.observed),
            MembershipStep::TransferLeadership(set(&[2, 3]))
        );
    }
}
