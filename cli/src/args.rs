//! Arguments that many commands share.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use clap_complete::ArgValueCompleter;
use hub_node::config::file_name;
use message_hub_client::{Client, Error, Options, read_token_file};
use secrecy::{ExposeSecret as _, SecretString};
use url::Url;

use super::arg_parsers::{self, Addresses};
use super::{Failure, Output, completers, output, time_args};
use crate::commands::context::file::{Context, Contexts};
use crate::commands::dev::discovery;
use crate::commands::login;

/// The node that is called if you name none, and no `dev` runs.
const DEFAULT_URL: &str = "http://127.0.0.1:8200";

/// How data is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    #[default]
    Table,
    /// One JSON document, as the hub sent it.
    Json,
    /// One JSON document a line.
    Jsonl,
}

/// How data is printed.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct OutputArgs {
    /// How data is printed.
    #[arg(
        long,
        short = 'o',
        value_enum,
        default_value_t,
        global = true,
        value_name = "FORMAT",
        help_heading = "Output"
    )]
    pub(crate) output: Format,
}

/// The options of [`ClientArgs`] that were typed. The values of the others may come from the environment.
#[derive(Clone, Debug)]
struct ExplicitOptions(Vec<&'static str>);

impl ExplicitOptions {
    fn contains(&self, option: &str) -> bool {
        self.0.contains(&option)
    }
}

impl FromArgMatches for ExplicitOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_typed = |option: &&str| matches.value_source(option) == Some(ValueSource::CommandLine);
        Ok(Self(["urls", "token", "token_file", "ca_file", "context"].into_iter().filter(is_typed).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for ExplicitOptions {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// Which nodes to call, and with which token.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct ClientArgs {
    // The first field, since each later one takes its value out of what was parsed.
    #[command(flatten)]
    typed: ExplicitOptions,
    /// A node's address; repeat it to fail over [default: your `dev`, or http://127.0.0.1:8200].
    #[arg(
        long = "url",
        env = "MESSAGE_HUB_URL",
        hide_env_values = true,
        value_parser = Addresses::parse,
        global = true
    )]
    urls: Vec<Addresses>,
    /// Access token; `message-hub token` makes one.
    #[arg(long, env = "MESSAGE_HUB_TOKEN", hide_env_values = true, global = true)]
    token: Option<SecretString>,
    /// A file that holds the access token. It is read again for each request.
    #[arg(long, env = "MESSAGE_HUB_TOKEN_FILE", hide_env_values = true, global = true, value_name = "FILE", value_parser = file_name())]
    token_file: Option<PathBuf>,
    /// Authorities (PEM) that may have signed the nodes' certificates, besides the public ones.
    #[arg(long, env = "MESSAGE_HUB_CA_FILE", hide_env_values = true, global = true, value_name = "FILE", value_parser = file_name())]
    ca_file: Option<PathBuf>,
    /// The cluster to ask, by the name that `message-hub context` gave it.
    #[arg(
        long,
        env = "MESSAGE_HUB_CONTEXT",
        hide_env_values = true,
        global = true,
        value_name = "NAME",
        add = ArgValueCompleter::new(completers::contexts)
    )]
    context: Option<String>,
    /// Time limit for the whole call, including further nodes; more if the hub has to wait.
    #[arg(long, default_value = "30s", value_parser = time_args::parse_timeout, global = true, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    output: OutputArgs,
}

impl ClientArgs {
    /// The client that these arguments describe.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let context = self.context()?;
        let uses_dev = self.uses_dev(context.as_ref())?;

        let mut urls = self.urls();
        if let (Some(name), false) = (self.context_name(), urls.is_empty()) {
            output::note(&format!("warning: --url or MESSAGE_HUB_URL overrides the context {name}"));
        }
        if urls.is_empty() {
            let written = if uses_dev { discovery::urls() } else { context.clone().map(|one| one.urls) };
            let written = written.map_or_else(|| DEFAULT_URL.to_owned(), |urls| urls.join(","));
            urls = Addresses::all(&[Addresses::parse(&written).map_err(Failure::Usage)?]);
        }

        let ca_file =
            self.ca_file.clone().filter(|path| self.applies("ca_file") && !path.as_os_str().is_empty());
        let ca_file = ca_file.or_else(|| context.as_ref().and_then(|context| context.ca_file.clone()));
        let token_file = self.token_file_with(context.as_ref())?;
        let options = Options {
            urls,
            token: if token_file.is_some() { None } else { self.resolve_token(context.as_ref())? },
            timeout: self.timeout,
            authorities: read_ca_file(ca_file.as_deref())?,
        };
        let has_token = options.token.is_some();
        let mut client = options.build().map_err(|error| match (&ca_file, error) {
            (Some(path), Error::Tls(error)) => {
                Failure::Usage(format!("--ca-file {}: {error}", path.display()))
            }
            (_, error) => error.into(),
        })?;
        if let Some(path) = token_file {
            client = client.with_token_file(path);
        } else if uses_dev {
            client = client.with_token_lookup(dev_or_login_token);
        } else if !has_token {
            client = client.with_token_lookup(login::token_for);
        }
        Ok(client.telling(output::note))
    }

    /// Whether to look for a running `dev`. Any address, context, token or token file turns that off.
    fn uses_dev(&self, context: Option<&Context>) -> Result<bool, Failure> {
        let setting = if !self.urls().is_empty() {
            "--url or MESSAGE_HUB_URL"
        } else if context.is_some() {
            "a context"
        } else if self.given_token().is_some() {
            "--token or MESSAGE_HUB_TOKEN"
        } else if self.token_file_with(context)?.is_some() {
            "--token-file or MESSAGE_HUB_TOKEN_FILE"
        } else {
            return Ok(true);
        };

        discovery::turn_off(setting);
        Ok(false)
    }

    /// The addresses that were given.
    fn urls(&self) -> Vec<Url> {
        if self.applies("urls") { Addresses::all(&self.urls) } else { Vec::new() }
    }

    /// Whether to use the value of an option. If the command line names a context, the variables
    /// MESSAGE_HUB_URL, MESSAGE_HUB_TOKEN, MESSAGE_HUB_TOKEN_FILE and MESSAGE_HUB_CA_FILE are ignored: they
    /// may belong to another cluster.
    fn applies(&self, option: &str) -> bool {
        let is_elsewhere = self.typed.contains("urls") && !Addresses::all(&self.urls).is_empty();
        let names_context = self.typed.contains("context") && self.context_name().is_some() && !is_elsewhere;
        self.typed.contains(option) || !names_context
    }

    fn context_name(&self) -> Option<&str> {
        self.context.as_deref().filter(|name| !name.is_empty())
    }

    /// The context to use; `None` if an address is given. So the token of a context only goes to its own
    /// cluster.
    fn context(&self) -> Result<Option<Context>, Failure> {
        if !self.urls().is_empty() {
            return Ok(None);
        }
        let contexts = Contexts::load()?;
        let name = self.context_name().or(contexts.current.as_deref());
        name.map(|name| contexts.get(name).cloned()).transpose()
    }

    fn given_token(&self) -> Option<&SecretString> {
        self.token.as_ref().filter(|token| self.applies("token") && !token.expose_secret().is_empty())
    }

    /// The file that the token comes from, if it comes from one.
    pub(crate) fn token_file(&self) -> Result<Option<PathBuf>, Failure> {
        self.token_file_with(self.context()?.as_ref())
    }

    /// What is typed comes before the environment, and that before the context. Within each, a token comes
    /// before a file.
    fn token_file_with(&self, context: Option<&Context>) -> Result<Option<PathBuf>, Failure> {
        let given =
            arg_parsers::optional_path(self.token_file.as_deref().filter(|_| self.applies("token_file")))?;
        if self.given_token().is_some() {
            return Ok(given.filter(|_| self.typed.contains("token_file") && !self.typed.contains("token")));
        }
        Ok(given.or_else(|| context?.token_file().cloned()))
    }

    fn resolve_token(&self, context: Option<&Context>) -> Result<Option<SecretString>, Failure> {
        match (self.given_token(), context) {
            (Some(token), _) => Ok(Some(token.clone())),
            (None, Some(context)) => context.token(),
            (None, None) => Ok(None),
        }
    }

    /// The printer that these arguments describe.
    pub(crate) fn output(&self) -> Output {
        Output::new(self.output.output)
    }

    /// Whether a flag, a variable or a context gives a token, which comes before that of `login`.
    pub(crate) fn has_own_token(&self) -> Result<bool, Failure> {
        let context = self.context()?;
        Ok(self.token_file_with(context.as_ref())?.is_some()
            || self.resolve_token(context.as_ref())?.is_some())
    }

    /// The token, if there is one.
    pub(crate) async fn token(&self) -> Result<Option<SecretString>, Failure> {
        let context = self.context()?;
        let given = if self.uses_dev(context.as_ref())? {
            discovery::token().map_err(Failure::failed)?
        } else if let Some(path) = self.token_file_with(context.as_ref())? {
            Some(read_token_file(&path).await?)
        } else {
            self.resolve_token(context.as_ref())?
        };

        match given {
            Some(token) => Ok(Some(token)),
            None => {
                let client = self.client()?;
                let stored = client.urls().iter().find_map(|url| login::token_for(url).transpose());
                stored.transpose().map_err(Failure::failed)
            }
        }
    }
}

/// The token for a node at the default address, which is usually that of `dev`.
fn dev_or_login_token(node: &Url) -> std::io::Result<Option<SecretString>> {
    discovery::token_for(node)?.map_or_else(|| login::token_for(node), |token| Ok(Some(token)))
}

/// The content of a file with certificate authorities.
pub(crate) fn read_ca_file(file: Option<&Path>) -> Result<Option<Vec<u8>>, Failure> {
    arg_parsers::optional_path(file)?.map(|path| arg_parsers::read_file(&path)).transpose()
}
