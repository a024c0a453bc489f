//! Shares the limit on bytes of dead letters among their targets. Pure: the caller reads the sizes from the
//! store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use crate::id::{MessageId, ServiceName};
use crate::port::RetentionCutoff;

/// Finds the dead letters to delete: while they exceed the limit, the target with the most bytes loses its
/// oldest.
///
/// It computes that from the other end, in one pass and with one page of each target in memory. It keeps
/// letters from the newest on, always for the target that then has the fewest bytes, until the next one does
/// not fit.
#[derive(Debug)]
pub struct DeadLetterBudget {
    /// The bytes that are not given to a letter yet.
    free: u64,
    /// Targets whose next page has to be read before anything else can be decided.
    unread: Vec<Target>,
    /// The other targets that have letters left: by their bytes if their next letter is kept, and then by
    /// that letter.
    ready: BTreeMap<(u64, Reverse<MessageId>), Target>,
}

#[derive(Debug)]
struct Target {
    name: ServiceName,
    /// The bytes of the letters that it keeps, and the oldest of these.
    kept: u64,
    oldest_kept: Option<MessageId>,
    /// Its next letters with their sizes, newest first.
    page: VecDeque<(MessageId, u64)>,
    is_last_page: bool,
}

impl DeadLetterBudget {
    /// A budget of `limit` bytes for the dead letters of these targets.
    #[must_use]
    pub fn new(limit: u64, targets: impl IntoIterator<Item = ServiceName>) -> Self {
        let target =
            |name| Target { name, kept: 0, oldest_kept: None, page: VecDeque::new(), is_last_page: false };
        Self { free: limit, unread: targets.into_iter().map(target).collect(), ready: BTreeMap::new() }
    }

    /// The page to read next: the dead letters of this target below this id. `None` once [`Self::cutoffs`] is
    /// known.
    #[must_use]
    pub fn next_page(&self) -> Option<(&ServiceName, Option<MessageId>)> {
        self.unread.last().map(|target| (&target.name, target.oldest_kept))
    }

    /// Takes the page that [`Self::next_page`] has named, newest first, read with the limit `page_size`.
    pub fn add_page(&mut self, sizes: Vec<(MessageId, u64)>, page_size: u32) {
        let Some(target) = self.unread.pop() else { return };
        let is_last_page = sizes.is_empty() || (sizes.len() as u64) < u64::from(page_size);
        self.enqueue(Target { page: sizes.into(), is_last_page, ..target });
        while self.unread.is_empty()
            && let Some(smallest) = self.ready.first_entry()
            && let Some(&(id, bytes)) = smallest.get().page.front()
            && bytes <= self.free
        {
            let mut target = smallest.remove();
            self.free -= bytes;
            target.kept += bytes;
            target.oldest_kept = Some(id);
            target.page.pop_front();
            self.enqueue(target);
        }
    }

    /// The dead letters to delete, those of the largest target first. Empty while pages are missing.
    #[must_use]
    pub fn cutoffs(&self) -> Vec<RetentionCutoff> {
        if !self.unread.is_empty() {
            return Vec::new();
        }
        let largest_first = self.ready.iter().rev();
        largest_first
            .map(|((_, Reverse(id)), target)| RetentionCutoff::UpTo(target.name.clone(), *id))
            .collect()
    }

    fn enqueue(&mut self, target: Target) {
        match target.page.front() {
            Some(&(id, bytes)) => {
                self.ready.insert((target.kept.saturating_add(bytes), Reverse(id)), target);
            }
            None if target.is_last_page => {}
            None => self.unread.push(target),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    /// A dead letter: the number of its target, and its bytes. Its position is its age, the oldest first.
    type Letter = (u8, u64);

    fn id(position: usize) -> MessageId {
        MessageId(Uuid::from_u128(position as u128))
    }

    fn name(target: u8) -> ServiceName {
        format!("service-{target}").parse().unwrap()
    }

    /// The positions of the letters that the budget keeps.
    fn kept(letters: &[Letter], limit: u64, page_size: u32) -> Vec<usize> {
        let mut budget = DeadLetterBudget::new(limit, (0..4).map(name));
        while let Some((target, before)) = budget.next_page() {
            let newest_first = letters.iter().enumerate().rev();
            let page = newest_first
                .filter(|(at, letter)| {
                    name(letter.0) == *target && before.is_none_or(|before| id(*at) < before)
                })
                .map(|(at, letter)| (id(at), letter.1));
            let page = page.take(page_size as usize).collect();
            budget.add_page(page, page_size);
        }
        let surplus = budget.cutoffs();
        let is_dropped = |at: usize| {
            let target = name(letters[at].0);
            surplus.iter().any(
                |part| matches!(part, RetentionCutoff::UpTo(of, last) if *of == target && id(at) <= *last),
            )
        };
        (0..letters.len()).filter(|at| !is_dropped(*at)).collect()
    }

    /// The rule, word for word. Of two equally large targets, the one with the older letter loses it.
    fn model(letters: &[Letter], limit: u64) -> Vec<usize> {
        let mut left: Vec<usize> = (0..letters.len()).collect();
        while left.iter().map(|at| letters[*at].1).sum::<u64>() > limit {
            let bytes_of = |target| {
                left.iter().map(|at| letters[*at]).filter(|one| one.0 == target).map(|one| one.1).sum::<u64>()
            };
            let dropped = *left.iter().max_by_key(|at| (bytes_of(letters[**at].0), Reverse(**at))).unwrap();
            left.retain(|at| *at != dropped);
        }
        left
    }

    #[test]
    fn large_dead_letters_of_one_target_do_not_push_out_the_small_ones_of_another() {
        let letters = [vec![(0, 1); 4], vec![(1, 40); 4]].concat();
        assert_eq!(kept(&letters, 100, 3), [0, 1, 2, 3, 6, 7]);
    }

    #[test]
    fn equal_targets_lose_only_what_exceeds_the_limit() {
        assert_eq!(kept(&[(0, 10), (1, 10), (2, 10), (3, 10)], 39, 3), [1, 2, 3]);
    }

    proptest! {
        #[test]
        fn the_largest_target_loses_its_oldest_until_the_rest_fits(
            letters in prop::collection::vec((0..4_u8, 1..30_u64), 0..30),
            limit in 0..400_u64,
            page_size in 1..6_u32,
        ) {
            prop_assert_eq!(kept(&letters, limit, page_size), model(&letters, limit));
        }
    }
}
