//! The secret shared by the nodes of a cluster.

use aws_lc_rs::hmac;

#[derive(Clone)]
pub(super) struct Secret(hmac::Key);

/// The cluster's key. A caller that proves it is accepted as a node. While the key is being changed there are
/// two: a node proves its own and accepts both.
///
/// Each key may have two forms: the text as written, perhaps with blanks or quotes around it, and the clean
/// key. A node proves the verbatim form, unless its caller asks for the trimmed one.
#[derive(Clone)]
pub struct ClusterKey {
    own: Secret,
    trimmed: Option<Secret>,
    others: Vec<Secret>,
}

/// Which form of its key a server proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyForm {
    /// As written.
    Verbatim,
    /// Without surrounding characters.
    Trimmed,
}

impl std::fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

impl ClusterKey {
    /// Creates a key from the bytes of `CLUSTER_KEY`.
    #[must_use]
    pub fn new(secret: &[u8]) -> Self {
        Self { own: Secret(hmac::Key::new(hmac::HMAC_SHA256, secret)), trimmed: None, others: Vec::new() }
    }

    /// Derives the default key from `SECRET_KEY` when `CLUSTER_KEY` is not set. Neither key can be recovered
    /// from the use of the other.
    #[must_use]
    pub fn derived(secret_key: &[u8]) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret_key);
        Self::new(hmac::sign(&key, b"message-hub cluster key v1").as_ref())
    }

    /// Also accepts nodes that prove `other`.
    #[must_use]
    pub fn also_accepting(mut self, other: Self) -> Self {
        self.others.push(other.own);
        self.others.extend(other.trimmed);
        self
    }

    /// Adds `trimmed` as the trimmed form of this key.
    #[must_use]
    pub fn trimmed(self, trimmed: Self) -> Self {
        Self { trimmed: Some(trimmed.own), ..self }
    }

    /// Whether the trimmed form differs from the verbatim one.
    pub(super) const fn has_trimmed(&self) -> bool {
        self.trimmed.is_some()
    }

    /// The secret that this node proves to its callers.
    pub(super) fn own(&self, form: KeyForm) -> &Secret {
        self.trimmed.as_ref().filter(|_| form == KeyForm::Trimmed).unwrap_or(&self.own)
    }

    /// The secret that a proof was made with, if this key contains it.
    pub(super) fn find_secret(&self, label: &[u8], transcript: &[u8], proof: &[u8; 32]) -> Option<&Secret> {
        std::iter::once(&self.own)
            .chain(&self.trimmed)
            .chain(&self.others)
            .find(|secret| secret.verify(label, transcript, proof))
    }
}

impl Secret {
    /// Proves possession of the key, bound to `label` and `transcript`.
    pub(super) fn sign(&self, label: &[u8], transcript: &[u8]) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(label);
        context.update(transcript);
        let mut proof = [0; 32];
        proof.iter_mut().zip(context.sign().as_ref()).for_each(|(to, from)| *to = *from);
        proof
    }

    /// Checks a proof, in constant time.
    pub(super) fn verify(&self, label: &[u8], transcript: &[u8], proof: &[u8; 32]) -> bool {
        let message = [label, transcript].concat();
        hmac::verify(&self.0, &message, proof).is_ok()
    }
}
