//! Plans claims for flows that are named `sender/tenant`, or `sender` if they have no tenant.

use uuid::Uuid;

use super::*;
use crate::fairness::FlowRules;
use crate::id::MessageId;

const LOWEST: Priority = Priority::new(0).unwrap();
const REQUEST: RequestId = RequestId(Uuid::nil());
const OTHER_REQUEST: RequestId = RequestId(Uuid::max());

fn flow(name: &str) -> FlowKey {
    let (sender, tenant) =
        name.split_once('/').map_or((name, None), |(sender, tenant)| (sender, Some(tenant)));
    FlowKey::new(&sender.parse().unwrap(), tenant)
}

fn head(minute: i64) -> Head {
    Head { due: Timestamp::from_millis(1_800_000_000_000 + minute * 60_000), id: MessageId(Uuid::nil()) }
}

#[derive(Default)]
struct Target {
    scheduler: Scheduler,
    rules: FlowRules,
    claim_counts: FlowCounts,
    names: HashMap<FlowKey, &'static str>,
}

impl Target {
    /// Each flow has a backlog. They have joined in this order.
    fn with_backlogs(names: &[&'static str]) -> Self {
        let mut target = Self::default();
        names.iter().for_each(|name| target.add(name, 100));
        target
    }

    fn add(&mut self, name: &'static str, count: u32) {
        (0..count).for_each(|_| self.add_at(name, 0, 0));
    }

    fn add_at(&mut self, name: &'static str, priority: u8, minute: i64) {
        self.names.insert(flow(name), name);
        self.scheduler.add(Priority::new(priority).unwrap(), flow(name), head(minute));
    }

    /// Each flow comes with the minute of its head.
    fn list(&mut self, flows: &[(&'static str, i64)], as_of: Version) -> bool {
        self.names.extend(flows.iter().map(|(name, _)| (flow(name), *name)));
        let heads = flows.iter().map(|(name, minute)| (LOWEST, flow(name), head(*minute)));
        self.scheduler.record_listing(heads.collect(), as_of)
    }

    fn pause(&mut self, tenant: &str) {
        self.rules.paused.insert(TenantKey::new(tenant));
    }

    fn plan_for(&mut self, request: RequestId, count: u32) -> Plan {
        self.scheduler.plan(
            request,
            count,
            HeldBack::new(&self.rules, &self.claim_counts),
            self.claim_counts.clone(),
        )
    }

    /// The shares of a plan that is not carried out.
    fn plan(&mut self, count: u32) -> Vec<(&'static str, u32)> {
        let plan = self.plan_for(REQUEST, count);
        plan.shares.iter().map(|share| (self.names[&share.flow], share.count)).collect()
    }

    /// Carries out a plan, after which each flow has `next` left. The calls end at once.
    fn claim(&mut self, count: u32, next: Option<Head>) -> Vec<(&'static str, u32)> {
        let shares = self.plan_for(REQUEST, count).shares;
        let results = Vec::from_iter(shares.iter().map(|share| ShareResult { granted: *share, next }));
        self.scheduler.finish(REQUEST, &results, self.scheduler.version());
        shares.iter().map(|share| (self.names[&share.flow], share.count)).collect()
    }

    /// The flows that get the next claims of one place.
    fn turns(&mut self, count: usize) -> Vec<&'static str> {
        (0..count).map(|_| self.claim(1, Some(head(0)))[0].0).collect()
    }

    fn probes(&mut self, count: usize) -> Vec<&'static str> {
        let flows = self.scheduler.flows_to_probe(&HeldBack::new(&self.rules, &self.claim_counts), count);
        flows.iter().map(|flow| self.names[flow]).collect()
    }
}

#[test]
fn places_go_to_the_tenants_with_the_fewest_messages_in_progress() {
    let mut target = Target::with_backlogs(&["shop/a", "shop/b", "shop/c"]);
    target.claim_counts = FlowCounts::from_iter([(flow("shop/a"), 9), (flow("shop/b"), 2)]);

    assert_eq!(target.plan(6), [("shop/c", 4), ("shop/b", 2)]);
}

#[test]
fn more_tenants_give_a_sender_no_more_places() {
    let mut target = Target::with_backlogs(&["shop/a", "shop/b", "shop/c", "bank/a"]);

    assert_eq!(target.plan(6), [("shop/a", 1), ("bank/a", 3), ("shop/b", 1), ("shop/c", 1)]);
}

#[test]
fn an_idle_tenant_of_a_busy_sender_waits_for_other_senders() {
    let mut target = Target::with_backlogs(&["shop/idle", "bank/a"]);
    target.claim_counts = FlowCounts::from_iter([(flow("shop/busy"), 5), (flow("bank/a"), 2)]);

    assert_eq!(target.plan(3), [("bank/a", 3)]);
}

#[test]
fn an_idle_tenant_is_found_behind_more_busy_ones_than_there_are_places() {
    let mut target = Target::with_backlogs(&["shop/a", "shop/b", "shop/idle"]);
    target.claim_counts = FlowCounts::from_iter([(flow("shop/a"), 1), (flow("shop/b"), 1)]);

    assert_eq!(target.plan(1), [("shop/idle", 1)]);
}

#[test]
fn equal_senders_take_turns_and_so_do_their_tenants() {
    let mut target = Target::with_backlogs(&["shop/a", "shop/b", "bank/a"]);

    assert_eq!(target.turns(6), ["shop/a", "bank/a", "shop/b", "bank/a", "shop/a", "bank/a"]);
}

#[test]
fn the_odd_place_of_a_claim_rotates() {
    for [first, second] in [["shop/a", "shop/b"], ["shop/a", "bank/a"]] {
        let mut target = Target::with_backlogs(&[first, second]);

        assert_eq!(target.claim(3, Some(head(0))), [(first, 2), (second, 1)]);
        assert_eq!(target.claim(3, Some(head(0))), [(second, 2), (first, 1)]);
    }
}

#[test]
fn a_new_flow_joins_the_end_of_the_queue_however_old_its_message_is() {
    let mut target = Target::with_backlogs(&["shop/a", "shop/b"]);
    target.turns(1);

    target.add_at("shop/new", 0, -5);

    assert_eq!(target.turns(3), ["shop/b", "shop/a", "shop/new"]);
}

#[test]
fn a_flow_gets_no_more_places_than_it_has_messages() {
    let mut target = Target::with_backlogs(&["shop/flood"]);
    target.add("shop/small", 2);

    assert_eq!(target.plan(10), [("shop/flood", 8), ("shop/small", 2)]);
}

#[test]
fn a_listed_flow_gets_its_whole_share_once_it_has_shown_more_messages() {
    let mut target = Target::with_backlogs(&["shop/flood"]);
    target.list(&[("shop/flood", 0), ("shop/listed", 0)], target.scheduler.version());

    assert_eq!(target.claim(10, Some(head(0))), [("shop/flood", 9), ("shop/listed", 1)]);
    assert_eq!(target.plan(10), [("shop/listed", 5), ("shop/flood", 5)]);
}

#[test]
fn listed_flows_share_the_places_that_no_other_wants() {
    let mut target = Target::default();

    target.list(&[("shop/later", 2), ("shop/earlier", 1)], Version::default());

    assert_eq!(target.plan(5), [("shop/earlier", 3), ("shop/later", 2)]);
}

#[test]
fn a_higher_priority_is_served_first_although_its_flow_is_busy() {
    let mut target = Target::with_backlogs(&["shop/low"]);
    (0..3).for_each(|_| target.add_at("shop/high", 1, 0));
    target.claim_counts.add(flow("shop/high"), 20);

    assert_eq!(target.plan(4), [("shop/high", 3), ("shop/low", 1)]);
}

#[test]
fn a_priority_that_has_waited_for_the_aging_interval_passes_the_next() {
    for (minute, first) in [(9, "shop/high"), (11, "shop/low")] {
        let mut target = Target::with_backlogs(&["shop/low"]);

        target.add_at("shop/high", 1, minute);

        assert_eq!(target.plan(1), [(first, 1)]);
    }
}

#[test]
fn a_head_that_is_held_back_does_not_age_its_priority() {
    let mut target = Target::with_backlogs(&["shop/paused", "shop/limited"]);
    target.add_at("shop/low", 0, 60);
    target.add_at("shop/high", 1, 60);

    target.pause("paused");
    target.rules.tenant_limit = Some(1);
    target.claim_counts.add(flow("shop/limited"), 1);

    assert_eq!(target.plan(1), [("shop/high", 1)]);
}

#[test]
fn a_paused_tenant_gets_no_place_through_any_sender() {
    let mut target = Target::with_backlogs(&["shop/bad", "bank/bad", "shop/good"]);

    target.pause("bad");

    assert_eq!(target.plan(4), [("shop/good", 4)]);
}

#[test]
fn the_limit_counts_the_claims_of_a_tenant_across_senders() {
    let mut target = Target::with_backlogs(&["shop/a", "bank/a"]);
    target.rules.tenant_limit = Some(4);
    target.claim_counts.add(flow("post/a"), 1);

    assert_eq!(target.plan(10), [("shop/a", 2), ("bank/a", 1)]);
}

#[test]
fn the_limit_holds_across_priorities() {
    let mut target = Target::with_backlogs(&["shop/a"]);
    target.add_at("shop/a", 5, 0);
    target.rules.tenant_limit = Some(3);

    assert_eq!(target.plan(10), [("shop/a", 1), ("shop/a", 2)]);
}

#[test]
fn messages_without_a_tenant_are_exempt_from_the_limit() {
    let mut target = Target::with_backlogs(&["shop/a", "shop"]);
    target.rules.tenant_limit = Some(1);
    target.claim_counts.add(flow("shop"), 5);

    assert_eq!(target.plan(10), [("shop/a", 1), ("shop", 9)]);
}

#[test]
fn a_store_fills_a_plan_by_due_times_only_without_pauses_and_limits() {
    let [mut free, mut paused, mut limited] = [(); 3].map(|()| Target::with_backlogs(&["shop/a"]));
    paused.pause("bad");
    limited.rules.tenant_limit = Some(7);

    let plans = [&mut free, &mut paused, &mut limited].map(|target| target.plan_for(REQUEST, 1));

    assert_eq!(
        plans.map(|plan| (plan.fills, plan.tenant_limit)),
        [(true, None), (false, None), (false, Some(7))]
    );
}

#[test]
fn a_plan_counts_as_in_progress_until_it_is_finished_or_cancelled() {
    let ends: [fn(&mut Scheduler); 2] =
        [|scheduler| scheduler.finish(OTHER_REQUEST, &[], Version::default()), Scheduler::cancel_plans];
    for end in ends {
        let mut target = Target::with_backlogs(&["shop/a"]);
        target.rules.tenant_limit = Some(5);

        target.plan_for(OTHER_REQUEST, 3);
        assert_eq!(target.plan(10), [("shop/a", 2)]);

        end(&mut target.scheduler);
        assert_eq!(target.plan(10), [("shop/a", 5)]);
    }
}

#[test]
fn a_flow_that_a_claim_has_emptied_is_forgotten() {
    let mut target = Target::with_backlogs(&["shop/a", "shop/b"]);
    assert!(target.scheduler.has_several_flows());

    target.claim(1, None);

    assert!(!target.scheduler.has_several_flows());
    assert_eq!(target.plan(2), [("shop/b", 2)]);
}

#[test]
fn a_claim_does_not_refute_a_message_that_arrived_after_it_began() {
    let mut target = Target::with_backlogs(&["shop/a"]);
    let as_of = target.scheduler.version();
    let granted = target.plan_for(REQUEST, 1).shares[0];

    target.add("shop/a", 1);
    target.scheduler.finish(REQUEST, &[ShareResult { granted, next: None }], as_of);

    assert_eq!(target.plan(5), [("shop/a", 1)]);
}

#[test]
fn one_flow_at_two_priorities_is_not_several_flows() {
    let mut target = Target::with_backlogs(&["shop/a"]);

    target.add_at("shop/a", 3, 0);

    assert!(!target.scheduler.has_several_flows());
}

#[test]
fn a_listing_adds_missing_flows_and_removes_those_that_have_gone() {
    let mut target = Target::with_backlogs(&["shop/gone", "shop/kept"]);

    let has_new_flow = target.list(&[("shop/new", 1), ("shop/kept", 7)], target.scheduler.version());

    assert!(has_new_flow);
    assert_eq!(target.scheduler.head(LOWEST, flow("shop/kept")), Some(head(7)));
    assert_eq!(target.scheduler.first_due(|_| true), Some(head(1).due));
    assert_eq!(target.turns(3), ["shop/kept", "shop/new", "shop/kept"]);
}

#[test]
fn a_listing_of_known_flows_leaves_their_turns() {
    let mut target = Target::with_backlogs(&["shop/a", "shop/b", "shop/c"]);
    target.turns(1);

    let has_new_flow =
        target.list(&[("shop/a", 0), ("shop/c", 1), ("shop/b", 2)], target.scheduler.version());

    assert!(!has_new_flow);
    assert_eq!(target.turns(3), ["shop/b", "shop/c", "shop/a"]);
}

#[test]
fn a_listing_keeps_a_flow_that_arrived_after_it_began() {
    let mut target = Target::with_backlogs(&["shop/gone"]);
    let as_of = target.scheduler.version();
    target.add("shop/late", 1);

    target.list(&[], as_of);

    assert_eq!(target.plan(5), [("shop/late", 1)]);
}

#[test]
fn probes_take_the_flows_in_turn_and_skip_paused_ones() {
    let mut target = Target::with_backlogs(&["shop/a", "shop/bad", "bank/b"]);
    target.add_at("shop/c", 9, 0);
    target.pause("bad");

    let firsts = Vec::from_iter((0..6).map(|_| target.probes(8)[0]));

    assert_eq!(BTreeSet::from_iter(&firsts[..3]), BTreeSet::from([&"shop/a", &"bank/b", &"shop/c"]));
    assert_eq!(firsts[..3], firsts[3..]);
    assert_eq!(target.probes(2), firsts[..2]);
}

#[test]
fn the_heads_of_a_tenant_come_from_all_senders_and_priorities_oldest_first() {
    let mut target = Target::with_backlogs(&["shop/other"]);
    target.add_at("shop/a", 0, 5);
    target.add_at("bank/a", 2, 3);

    let heads = target.scheduler.heads_of(TenantKey::new("a"));

    assert_eq!(heads, [(head(3), flow("bank/a")), (head(5), flow("shop/a"))]);
}
