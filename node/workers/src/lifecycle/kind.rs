//! How the node treats a task.

/// The consequence of a task's failure. A panic is a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// It is logged, and the task restarts after a growing delay.
    Restart,
    /// The node stops: it cannot keep its promises without the task.
    StopNode,
}

/// How a task ends when its stage does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnCancel {
    /// It reacts to its soft token and ends itself; the node waits for it, up to the drain limit.
    Finish,
    /// It is dropped at whatever point it is waiting.
    Drop,
}

/// When a stopping node ends a task; earlier stages first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// Tasks that start new work themselves: deliveries, checks, sweeps.
    Work,
    /// Tasks that answer others: the REST interface.
    Serve,
    /// Tasks on which the rest depends: consensus, clock, membership.
    Base,
}

impl Stage {
    /// All stages, in the order in which they end.
    pub const ALL: [Self; 3] = [Self::Work, Self::Serve, Self::Base];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskKind {
    /// Its name in logs and labels.
    pub name: &'static str,
    /// When it ends.
    pub stage: Stage,
    /// What its failure means.
    pub on_error: OnError,
    /// How it ends.
    pub on_cancel: OnCancel,
}
