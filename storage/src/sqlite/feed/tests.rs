//! Tests the feed through leadership changes and through lost and repeated proposals: every slot is returned,
//! and unused claims are released instead of being left to expire.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use hub_core::backlog::BacklogLimits;
use hub_core::delivery::Claim;
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::port::{Claimed, QueueSignal, Stamper, StoreListener, Submitted};
use hub_core::time::Timestamp;
use proptest::prelude::*;
use uuid::Uuid;

use super::Feed;
use crate::sqlite::apply::{Effects, Grant};
use crate::sqlite::command::{Command, Insert, Item};
use crate::suite::{TestSlots, plain_message};

const ME: NodeId = NodeId(1);
const NOW: i64 = 1_800_000_000_000;
const SLOTS: u32 = 6;

fn target() -> ServiceName {
    "target".parse().unwrap()
}

fn id(number: u8) -> MessageId {
    MessageId(Uuid::from_u128((0x0190_0000_0000_7000_8000_u128 << 48) | u128::from(number)))
}

fn item(number: u8) -> Item {
    let now = Timestamp::from_millis(NOW);
    let message = plain_message(id(number), "sender".parse().unwrap(), target(), now);
    Item::from(message)
}

/// One message, stamped in `term`.
fn stamped(feed: &Feed, term: u64, mut item: Item) -> Vec<Submitted<Command>> {
    // A claim left by an earlier stamp must be ignored.
    item.claim.get_or_insert(Claim {
        message: item.message.id,
        owner: NodeId(9),
        term: 1,
        attempt: 1,
        lease_end: Timestamp::MAX,
    });
    let command = Command::Insert(Insert::new(vec![item], false, BacklogLimits::NONE));
    let mut proposals = vec![Submitted { request: RequestId(Uuid::nil()), command }];
    feed.stamp(term, Timestamp::from_millis(NOW), &mut proposals);
    proposals
}

fn item_of(proposals: &[Submitted<Command>]) -> &Item {
    match &proposals[0].command {
        Command::Insert(insert) => &insert.items[0],
        other => panic!("{other:?}"),
    }
}

/// The effects of applying this entry if the message is new.
fn inserted(term: u64, proposals: &[Submitted<Command>]) -> Effects {
    let item = item_of(proposals);
    let mut effects = Effects { term, ..Effects::default() };
    if let Some(claim) = &item.claim {
        let message = item.message.to_message();
        effects.claimed.push(Claimed::new(claim.clone(), message));
    }
    effects
}

/// The effects if the message already exists.
fn rejected(term: u64, proposals: &[Submitted<Command>]) -> Effects {
    let claim = item_of(proposals).claim.as_ref();
    let rejected = claim.map(|claim| (claim.message, claim.term)).into_iter().collect();
    Effects { term, rejected, ..Effects::default() }
}

fn leader_feed(term: u64) -> (Arc<Feed>, Arc<TestSlots>) {
    let slots = Arc::new(TestSlots::default());
    slots.grant(&target(), SLOTS);
    let feed = Feed::new(ME, slots.clone());
    feed.leadership_started(term);
    assert_eq!(signal(&feed), Some(QueueSignal::Started));
    (feed, slots)
}

/// The next signal, if there is one.
fn signal(feed: &Feed) -> Option<QueueSignal> {
    feed.next().now_or_never()
}

fn handed_over(feed: &Feed) -> Vec<(MessageId, u64)> {
    match signal(feed) {
        Some(QueueSignal::Claimed(all)) => {
            all.iter().map(|one| (one.claim.message, one.claim.term)).collect()
        }
        None => Vec::new(),
        other => panic!("{other:?}"),
    }
}

fn unused(feed: &Feed) -> Vec<(MessageId, u64)> {
    let unused = feed.unused().now_or_never().unwrap_or_default();
    unused.iter().map(|claim| (claim.message, claim.term)).collect()
}

#[test]
fn leases_are_extended_once_in_a_term_and_again_if_that_entry_was_refused() {
    let feed = Feed::new(ME, Arc::new(TestSlots::default()));

    let first = feed.first_command(2).unwrap();
    assert!(feed.first_command(2).is_none());

    feed.abandoned(&[first]);
    assert!(matches!(feed.first_command(2).unwrap().command, Command::ExtendLeases(_)));
}

#[test]
fn a_message_from_a_node_whose_clock_is_ahead_waits_only_if_it_is_scheduled() {
    let (feed, _slots) = leader_feed(1);
    let [ahead, later] = [NOW + 1, NOW + 2].map(Timestamp::from_millis);
    for (number, deliver_at, is_claimed) in [(1, None, true), (2, Some(ahead), true), (3, Some(later), false)]
    {
        let mut item = item(number);
        (item.message.created_at, item.message.deliver_at) = (ahead, deliver_at);
        assert_eq!(item_of(&stamped(&feed, 1, item)).claim.is_some(), is_claimed, "{deliver_at:?}");
    }
}

#[test]
fn a_stamp_is_the_leaders_own_and_needs_a_slot() {
    let (feed, slots) = leader_feed(1);
    for number in 0..SLOTS as u8 {
        let stamped = stamped(&feed, 1, item(number));
        let claim = item_of(&stamped).claim.clone().unwrap();
        assert_eq!((claim.message, claim.owner, claim.term, claim.attempt), (id(number), ME, 1, 1));
    }
    assert_eq!(slots.free(&target()), 0);
    // Without a slot an old stamp is cleared, not kept.
    assert_eq!(item_of(&stamped(&feed, 1, item(100))).claim, None);
}

#[test]
fn an_abandoned_proposal_frees_its_slot_and_is_stamped_anew() {
    let (feed, slots) = leader_feed(1);
    let first = stamped(&feed, 1, item(1));
    assert_eq!(slots.free(&target()), SLOTS - 1);
    feed.abandoned(&first);
    feed.abandoned(&first);
    assert_eq!(slots.free(&target()), SLOTS);
    let again = stamped(&feed, 2, item_of(&first).clone());
    assert_eq!(item_of(&again).claim.as_ref().map(|claim| claim.term), Some(2));
    feed.publish(inserted(2, &again));
    assert_eq!(handed_over(&feed), [(id(1), 2)]);
}

#[test]
fn a_copy_of_a_message_that_is_under_way_gets_no_second_slot() {
    let (feed, slots) = leader_feed(1);
    let first = stamped(&feed, 1, item(1));
    let copy = stamped(&feed, 1, item(1));
    assert_eq!(item_of(&copy).claim, None);
    feed.abandoned(&copy);
    feed.publish(inserted(1, &first));
    assert_eq!(handed_over(&feed), [(id(1), 1)]);
    feed.publish(rejected(1, &copy));
    assert_eq!(slots.free(&target()), SLOTS - 1, "the slot is with the dispatcher now");
}

#[test]
fn an_unknown_outcome_keeps_its_slot_only_until_the_leadership_is_over() {
    let (feed, slots) = leader_feed(1);
    let doubtful = stamped(&feed, 1, item(1));
    feed.leadership_lost(1);
    assert_eq!(signal(&feed), Some(QueueSignal::Stopped));
    assert_eq!(slots.free(&target()), SLOTS, "freed at once");
    // It was written after all, but this node no longer delivers it, so its claim is released.
    feed.publish(inserted(1, &doubtful));
    assert_eq!(handed_over(&feed), []);
    assert_eq!(unused(&feed), [(id(1), 1)]);
    assert_eq!(slots.free(&target()), SLOTS, "freed once");
}

#[test]
fn abandoning_an_old_copy_does_not_free_the_slot_of_the_new_one() {
    let (feed, slots) = leader_feed(1);
    let old = stamped(&feed, 1, item(1));
    feed.leadership_lost(1);
    // An entry of term 3 is applied, so the old copy is certainly lost.
    feed.publish(Effects { term: 3, ..Effects::default() });
    feed.leadership_started(3);
    assert_eq!([signal(&feed), signal(&feed)], [Some(QueueSignal::Stopped), Some(QueueSignal::Started)]);
    let new = stamped(&feed, 3, item_of(&old).clone());
    assert_eq!(slots.free(&target()), SLOTS - 1);
    feed.abandoned(&old);
    assert_eq!(slots.free(&target()), SLOTS - 1, "the slot is the new copy's");
    feed.publish(inserted(3, &new));
    assert_eq!(handed_over(&feed), [(id(1), 3)]);
}

#[test]
fn a_leader_again_uses_only_claims_of_its_own_term() {
    let (feed, slots) = leader_feed(1);
    let old = stamped(&feed, 1, item(1));
    // This node lost and regained the leadership without noticing: the new term commits the old entry.
    feed.leadership_started(3);
    assert_eq!([signal(&feed), signal(&feed)], [Some(QueueSignal::Stopped), Some(QueueSignal::Started)]);
    feed.publish(inserted(1, &old));
    assert_eq!((handed_over(&feed), unused(&feed)), (vec![], vec![(id(1), 1)]));
    assert_eq!(slots.free(&target()), SLOTS);
}

#[test]
fn claims_that_were_not_handed_over_before_leadership_ended_are_released() {
    let (feed, slots) = leader_feed(1);
    let one = stamped(&feed, 1, item(1));
    feed.publish(inserted(1, &one));
    feed.leadership_lost(1);
    assert_eq!(signal(&feed), Some(QueueSignal::Stopped));
    assert_eq!(signal(&feed), None, "nothing to deliver any more");
    assert_eq!(unused(&feed), [(id(1), 1)]);
    assert_eq!(slots.free(&target()), SLOTS);
}

#[test]
fn a_pause_of_the_leadership_within_its_term_loses_nothing() {
    let (feed, slots) = leader_feed(1);
    let one = stamped(&feed, 1, item(1));
    // The leader is briefly unknown, but the term is not over.
    feed.leadership_lost(0);
    feed.publish(inserted(1, &one));
    feed.leadership_started(1);
    assert_eq!([signal(&feed), signal(&feed)], [Some(QueueSignal::Stopped), Some(QueueSignal::Started)]);
    assert_eq!(handed_over(&feed), [(id(1), 1)]);
    assert_eq!(slots.free(&target()), SLOTS - 1);
}

#[test]
fn claims_of_an_earlier_process_are_neither_used_nor_given_back() {
    let (before, _) = leader_feed(1);
    let one = stamped(&before, 1, item(1));
    let (feed, slots) = leader_feed(1);
    feed.publish(inserted(1, &one));
    assert_eq!((handed_over(&feed), unused(&feed)), (vec![], vec![]));
    assert_eq!(slots.free(&target()), SLOTS);
}

fn claim(number: u8) -> Claim {
    Claim { message: id(number), owner: ME, term: 1, attempt: 1, lease_end: Timestamp::from_millis(NOW) }
}

fn granted(request: RequestId, claims: Vec<Claim>) -> Effects {
    Effects {
        term: 1,
        granted: vec![Grant { request, claims, messages: HashMap::new(), details: HashMap::new() }],
        ..Effects::default()
    }
}

#[test]
fn claims_that_nobody_waits_for_any_more_are_given_back() {
    let (feed, _) = leader_feed(1);
    let request = |number| RequestId(Uuid::from_u128(number));
    // Taken.
    let expected = feed.register_claim(request(1), 1);
    feed.publish(granted(request(1), vec![claim(1)]));
    expected.complete();
    assert_eq!(unused(&feed), []);
    // Given up before it is applied, and after.
    drop(feed.register_claim(request(2), 1));
    feed.publish(granted(request(2), vec![claim(2), claim(3)]));
    assert_eq!(unused(&feed), [(id(2), 1), (id(3), 1)]);
    let expected = feed.register_claim(request(4), 1);
    feed.publish(granted(request(4), vec![claim(4)]));
    drop(expected);
    assert_eq!(unused(&feed), [(id(4), 1)]);
    // Requested by an earlier process, or lost with its term.
    feed.publish(granted(request(5), vec![claim(5)]));
    drop(feed.register_claim(request(6), 1));
    feed.publish(Effects { term: 2, ..Effects::default() });
    assert!(feed.state.lock().claim_requests.is_empty());
    assert_eq!(unused(&feed), []);
}

/// Events that may happen to the leader and its proposals.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A message is proposed, possibly one that is already in flight.
    Propose(u8),
    /// The oldest proposal of the log is applied; `true` if its message is new.
    Apply(bool),
    /// A newer leader cuts everything unapplied off the log; the flag says whether this node learns of it.
    Cut(bool),
    /// The newest proposal is abandoned.
    Abandon,
    /// Another node leads.
    Lose,
    /// This node leads again in a new term, with its existing log.
    Win,
    /// The dispatcher takes its signals.
    Poll,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (0_u8..8).prop_map(Step::Propose),
        4 => any::<bool>().prop_map(Step::Apply),
        1 => any::<bool>().prop_map(Step::Cut),
        1 => Just(Step::Abandon),
        1 => Just(Step::Lose),
        2 => Just(Step::Win),
        2 => Just(Step::Poll),
    ]
}

/// A small simulation around the feed: the log, and what the dispatcher and the releaser received.
struct Simulation {
    feed: Arc<Feed>,
    slots: Arc<TestSlots>,
    term: u64,
    leads: bool,
    log: Vec<Vec<Submitted<Command>>>,
    /// Claims that were written, handed over, and released.
    written: Vec<(MessageId, u64)>,
    used: Vec<(MessageId, u64)>,
    unused: Vec<(MessageId, u64)>,
    /// An injected bug: the feed does not learn of abandoned proposals.
    ignores_abandoned: bool,
}

impl Simulation {
    fn new(ignores_abandoned: bool) -> Self {
        let (feed, slots) = leader_feed(1);
        let (log, written, used, unused) = Default::default();
        Self { feed, slots, term: 1, leads: true, log, written, used, unused, ignores_abandoned }
    }

    fn poll_signals(&mut self) {
        while let Some(signal) = signal(&self.feed) {
            if let QueueSignal::Claimed(all) = signal {
                for one in all {
                    self.slots.grant(&target(), 1);
                    self.used.push((one.claim.message, one.claim.term));
                }
            }
        }
        self.unused.extend(unused(&self.feed));
    }

    fn apply(&mut self, new: bool) {
        if self.log.is_empty() {
            return;
        }
        let entry = self.log.remove(0);
        let claim = item_of(&entry).claim.clone();
        let term = claim.as_ref().map_or(0, |claim| claim.term);
        if new {
            self.written.extend(claim.map(|claim| (claim.message, claim.term)));
            self.feed.publish(inserted(term, &entry));
        } else {
            self.feed.publish(rejected(term, &entry));
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Propose(number) if self.leads => {
                self.log.push(stamped(&self.feed, self.term, item(number)));
            }
            Step::Propose(_) => {}
            Step::Apply(new) => self.apply(new),
            Step::Cut(heard) => {
                self.lose();
                for lost in std::mem::take(&mut self.log) {
                    if heard {
                        self.feed.abandoned(&lost);
                    }
                }
                self.feed.publish(Effects { term: self.term, ..Effects::default() });
            }
            Step::Abandon => {
                if let Some(last) = self.log.pop()
                    && !self.ignores_abandoned
                {
                    self.feed.abandoned(&last);
                }
            }
            Step::Lose => self.lose(),
            Step::Win => {
                // The entries in the log are committed before an entry of the new term is applied.
                self.lose();
                self.term += 1;
                while !self.log.is_empty() {
                    self.apply(true);
                }
                self.feed.publish(Effects { term: self.term, ..Effects::default() });
                self.feed.leadership_started(self.term);
                self.leads = true;
            }
            Step::Poll => self.poll_signals(),
        }
    }

    fn lose(&mut self) {
        self.feed.leadership_lost(self.term);
        self.term += 1;
        self.leads = false;
    }
}

/// Runs the steps and a final change of leader; then every claim and slot must be accounted for. There may
/// never be more free slots than exist. After the dispatcher has taken its signals, all slots except those of
/// proposals in flight must be free.
fn run(steps: &[Step], deaf: bool) -> Result<(), String> {
    let mut world = Simulation::new(deaf);
    for step in steps {
        world.step(*step);
        let free = world.slots.free(&target());
        let under_way = world.log.iter().filter(|entry| item_of(entry).claim.is_some()).count();
        let lost = world.leads && matches!(step, Step::Poll) && free as usize + under_way < SLOTS as usize;
        if free > SLOTS || lost {
            return Err(format!("{free} slots are free and {under_way} proposals under way after {step:?}"));
        }
    }
    world.step(Step::Cut(false));
    world.poll_signals();
    let mut ends = [world.used, world.unused].concat();
    ends.sort_unstable();
    world.written.sort_unstable();
    if ends != world.written {
        return Err(format!("{:?} were written, {ends:?} used or given back", world.written));
    }
    let left = world.feed.state.lock().reserved.len();
    if left > 0 || world.slots.free(&target()) != SLOTS {
        return Err(format!("{left} reservations and {} free slots are left", world.slots.free(&target())));
    }
    Ok(())
}

proptest! {
    #[test]
    fn slots_come_back_and_every_claim_that_was_written_is_used_or_given_back(
        steps in prop::collection::vec(step(), 0..120),
    ) {
        run(&steps, false).map_err(TestCaseError::fail)?;
    }
}

#[test]
fn a_slot_that_is_not_given_back_is_noticed() {
    let steps = [Step::Propose(1), Step::Abandon, Step::Poll];
    assert_eq!(run(&steps, false), Ok(()));
    assert!(run(&steps, true).is_err());
}

#[derive(Default)]
struct DueTargets(parking_lot::Mutex<Vec<ServiceName>>);

impl StoreListener for DueTargets {
    fn on_due(&self, target: &ServiceName) {
        self.0.lock().push(target.clone());
    }

    fn on_ended(&self, _: &[MessageId]) {}
}

#[test]
fn only_a_publication_wakes_its_consumer_before_it_is_applied() {
    let feed = Feed::new(ME, Arc::<TestSlots>::default());
    let due = Arc::new(DueTargets::default());
    feed.listen(due.clone());
    let mut publication = item(2);
    publication.message.extras_mut().topic_as_of = Some(NOW);

    stamped(&feed, 1, item(1));
    assert!(!feed.take_announcement(&target()));

    stamped(&feed, 1, publication.clone());
    assert_eq!(*due.0.lock(), [target()]);
    assert!(feed.take_announcement(&target()));
    assert!(!feed.take_announcement(&target()), "a second take would find nothing");

    feed.publish(rejected(1, &stamped(&feed, 1, publication)));
    assert!(!feed.take_announcement(&target()), "the applied state says what is due");
}
