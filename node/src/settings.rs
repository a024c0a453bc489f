//! The effective settings of a running node. Its parts subscribe to those that change without a restart.

use std::sync::Arc;

use hub_core::reloadable::Reloadable;
use parking_lot::Mutex;
use prometheus::IntGauge;

use crate::config::{Config, KEYS, SettingSpec};

/// Applies the settings of one part of the node.
type Subscriber = Box<dyn FnMut(&Config) + Send>;

/// The settings of one node, from its start to its end. Cheap to clone.
#[derive(Clone)]
pub struct Settings(Arc<Inner>);

struct Inner {
    current: Reloadable<Config>,
    subscribers: Mutex<Vec<Subscriber>>,
    pending_restart: IntGauge,
}

/// What differs after a reload.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// Settings that apply from now on.
    pub applied: Vec<&'static SettingSpec>,
    /// Settings that keep their old value until the node restarts.
    pub pending_restart: Vec<&'static SettingSpec>,
}

impl Settings {
    /// The settings that a node starts with.
    ///
    /// # Errors
    /// Never in practice: the name of the metric is legal.
    pub fn new(config: Config) -> Result<Self, prometheus::Error> {
        let help = "Changed settings that take effect only after a restart";
        let pending_restart = IntGauge::new("hub_settings_awaiting_restart", help)?;
        Ok(Self(Arc::new(Inner { current: config.into(), subscribers: Mutex::default(), pending_restart })))
    }

    /// The current settings. Those that need a restart keep their value from the start.
    #[must_use]
    pub fn current(&self) -> Arc<Config> {
        self.0.current.get()
    }

    /// The number of changed settings that wait for a restart, as a metric.
    #[must_use]
    pub fn pending_restart(&self) -> IntGauge {
        self.0.pending_restart.clone()
    }

    /// Passes a part of the settings to `take`: at once, and again whenever it has changed. The first
    /// subscriber is the first to be called.
    pub fn subscribe<T: PartialEq + Send + 'static>(
        &self,
        part: impl Fn(&Config) -> T + Send + 'static,
        mut take: impl FnMut(&T) + Send + 'static,
    ) {
        let mut last = None;
        let mut subscriber = move |config: &Config| {
            let next = Some(part(config));
            if next != last {
                next.iter().for_each(&mut take);
                last = next;
            }
        };
        let mut subscribers = self.0.subscribers.lock();
        subscriber(&self.current());
        subscribers.push(Box::new(subscriber));
    }

    /// A part of the settings that stays up to date.
    pub fn select<T: Clone + PartialEq + Send + Sync + 'static>(
        &self,
        part: impl Fn(&Config) -> T + Send + 'static,
    ) -> Reloadable<T> {
        let current = Reloadable::from(part(&self.current()));
        let shown = current.clone();
        self.subscribe(part, move |value| shown.set(value.clone()));
        current
    }

    /// Applies the changes in `newer` that need no restart, and returns what differs.
    pub fn apply(&self, newer: &Config) -> Changes {
        let mut subscribers = self.0.subscribers.lock();
        let mut config = Config::clone(&self.current());
        let differing = config.take_over(newer);
        let differing = differing.iter().filter_map(|(section, name)| {
            KEYS.iter().find(|key| key.section == *section && key.name == *name)
        });
        let (applied, pending_restart): (Vec<_>, Vec<_>) = differing.partition(|key| key.reload);
        self.0.current.set(config);
        let now = self.current();
        subscribers.iter_mut().for_each(|subscriber| subscriber(&now));
        self.0.pending_restart.set(i64::try_from(pending_restart.len()).unwrap_or(i64::MAX));
        Changes { applied, pending_restart }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::config::{Inputs, ServeFlags, load};

    fn config(set: &[&str]) -> Config {
        let empty = tempfile::NamedTempFile::new().unwrap();
        let set = set.iter().map(|setting| (*setting).to_owned()).collect();
        let flags = ServeFlags { set, ..ServeFlags::default() }.overrides();
        load(&Inputs { file: Some(empty.path().into()), flags, ..Inputs::default() }).unwrap().config
    }

    fn paths(keys: &[&SettingSpec]) -> Vec<String> {
        keys.iter().map(|key| key.path()).collect()
    }

    #[test]
    fn what_can_change_does_and_the_rest_waits_for_a_restart() {
        let settings = Settings::new(config(&["rest.max_in_flight=7"])).unwrap();
        let newer =
            ["rest.max_in_flight=8", "raft.tls.ca_file=/x", "rest.listen=127.0.0.1:1", "log.level=warn"];
        let changes = settings.apply(&config(&newer));
        assert_eq!(paths(&changes.applied), ["rest.max_in_flight", "log.level"]);
        assert_eq!(paths(&changes.pending_restart), ["rest.listen", "raft.tls.ca_file"]);
        let now = settings.current();
        assert_eq!((now.rest.max_in_flight, &*now.log.level), (8, "warn"));
        assert_eq!((now.rest.listen.port(), now.raft_tls.ca_file.is_none()), (8200, true));
        assert_eq!(settings.pending_restart().get(), 2);

        // A second time, nothing new applies, and the rest still waits. Once it is reverted, nothing waits.
        let again = settings.apply(&config(&newer));
        assert_eq!((again.applied.len(), again.pending_restart.len()), (0, 2));
        let back = settings.apply(&config(&["rest.max_in_flight=8", "log.level=warn"]));
        assert_eq!(
            (back.applied.len(), back.pending_restart.len(), settings.pending_restart().get()),
            (0, 0, 0)
        );
    }

    #[test]
    fn a_secret_that_changed_is_noticed() {
        let key = |letter: &str| format!("auth.secret_key={}", letter.repeat(40));
        let settings = Settings::new(config(&[&key("a")])).unwrap();
        assert!(settings.apply(&config(&[&key("a")])).pending_restart.is_empty());
        assert_eq!(paths(&settings.apply(&config(&[&key("b")])).pending_restart), ["auth.secret_key"]);
    }

    #[test]
    fn a_part_hears_of_its_own_changes_only() {
        let settings = Settings::new(config(&[])).unwrap();
        let retries = settings.select(|now| now.delivery.max_retries);
        let heard = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&heard);
        settings.subscribe(|now| now.delivery.slots, move |_| _ = counter.fetch_add(1, Ordering::Relaxed));
        assert_eq!((*retries.get(), heard.load(Ordering::Relaxed)), (12, 1));
        settings.apply(&config(&["delivery.max_retries=3"]));
        assert_eq!((*retries.get(), heard.load(Ordering::Relaxed)), (3, 1));
        settings.apply(&config(&["delivery.slots=8"]));
        assert_eq!((*retries.get(), heard.load(Ordering::Relaxed)), (12, 2));
    }
}
