//! `context`: names for the clusters that you work with.

pub(crate) mod file;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_node::config::file_name;
use hub_types::shell::quote;
use serde_json::{Value, json};

use self::file::{Context, Contexts, TokenSource};
use crate::arg_parsers::{self, Addresses};
use crate::args::OutputArgs;
use crate::{Failure, Output, completers, output};

/// Name the clusters that you work with, and choose one.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  message-hub context add prod --url https://hub-1:8200 --token-file prod.token\n  \
message-hub context use prod\n  message-hub services list --context test\n\nA context does not apply where \
--url or MESSAGE_HUB_URL is set. --token, --ca-file and their variables override its parts. --context overrides all of these \
variables."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add a cluster.
    Add(Add),
    /// Use this cluster whenever you name none.
    Use(Name),
    /// List the clusters that you have named.
    List,
    /// Forget a cluster, and its token if it is stored.
    Remove(Name),
}

#[derive(Debug, clap::Args)]
struct Name {
    /// The context.
    #[arg(add = ArgValueCompleter::new(completers::contexts))]
    name: String,
}

/// Add a cluster.
#[derive(Debug, clap::Args)]
struct Add {
    /// A name of your choice.
    #[arg(value_parser = parse_name)]
    name: String,
    /// A node's address; repeat it to fail over to the next one.
    #[arg(long = "url", required = true, value_name = "URL", value_parser = Addresses::parse)]
    urls: Vec<Addresses>,
    /// File with the access token; it is read again for each command.
    #[arg(long, value_name = "FILE", value_parser = file_name(), group = "token")]
    token_file: Option<PathBuf>,
    /// Environment variable with the access token.
    #[arg(long, value_name = "VARIABLE", group = "token")]
    token_env: Option<String>,
    /// Read the token from standard input and store it, unencrypted, in a file that only you can read.
    #[arg(long, group = "token")]
    store_token: bool,
    /// Authorities (PEM) that may have signed the nodes' certificates, besides the public ones.
    #[arg(long, value_name = "FILE", value_parser = file_name())]
    ca_file: Option<PathBuf>,
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    let fits = !text.is_empty()
        && !text.starts_with('-')
        && text.chars().all(|char| char.is_alphanumeric() || matches!(char, '.' | '_' | '-'));
    if fits { Ok(text.to_owned()) } else { Err("must consist of letters, digits, '.', '_' and '-'") }
}

pub(crate) fn run(args: Args) -> Result<(), Failure> {
    let mut contexts = Contexts::load()?;
    match args.command {
        Command::Add(add) => {
            let name = add.name.clone();
            if contexts.contexts.contains_key(&name) {
                let text = format!(
                    "{name} already exists. To remove it: message-hub context remove {}",
                    quote(&name)
                );
                return Err(Failure::Usage(text));
            }
            contexts.contexts.insert(name.clone(), add.context()?);
            contexts.save()?;
            output::note(&format!("added; to use it from now on: message-hub context use {}", quote(&name)));
            if let Some(variable) = add.token_env.filter(|name| !is_set(name)) {
                output::note(&format!("warning: {variable} is not set; it must be when you use {name}"));
            }
            Ok(())
        }
        Command::Use(Name { name }) => {
            contexts.get(&name)?;
            contexts.current = Some(name.clone());
            contexts.save()?;
            output::note(&format!("commands go to {name} from now on"));
            if is_set("MESSAGE_HUB_URL") {
                output::note("warning: MESSAGE_HUB_URL is set and overrides it");
            }
            Ok(())
        }
        Command::List => list(Output::new(args.output.output), &contexts),
        Command::Remove(Name { name }) => {
            contexts.get(&name)?;
            contexts.contexts.remove(&name);
            contexts.current = contexts.current.filter(|current| *current != name);
            contexts.save()?;
            output::note("removed");
            Ok(())
        }
    }
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

impl Add {
    fn context(&self) -> Result<Context, Failure> {
        let token = if let Some(path) = &self.token_file {
            Some(TokenSource::File(absolute_path(path)?))
        } else if self.store_token {
            let text = arg_parsers::text_or_file("-")?;
            if text.trim().is_empty() {
                return Err(Failure::Usage("--store-token: there is no token on standard input".to_owned()));
            }
            Some(TokenSource::Stored(text.trim().to_owned()))
        } else {
            self.token_env.clone().map(TokenSource::Env)
        };
        let urls: Vec<String> = Addresses::all(&self.urls).iter().map(ToString::to_string).collect();
        if urls.is_empty() {
            return Err(Failure::Usage("--url is empty".to_owned()));
        }
        Ok(Context { urls, token, ca_file: self.ca_file.as_deref().map(absolute_path).transpose()? })
    }
}

/// The absolute path, since later commands may run in other folders.
fn absolute_path(path: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(arg_parsers::expand_path(path)?).map_err(Failure::failed)
}

/// Lists the contexts. Shows where each token comes from, but not the token.
fn list(output: Output, contexts: &Contexts) -> Result<(), Failure> {
    let mut rows = Vec::new();
    let mut documents = Vec::new();
    for (name, context) in &contexts.contexts {
        let token = match &context.token {
            None => "none".to_owned(),
            Some(TokenSource::File(path)) => path.display().to_string(),
            Some(TokenSource::Env(variable)) => format!("${variable}"),
            Some(TokenSource::Stored(_)) => "stored".to_owned(),
        };
        let current = contexts.current.as_ref() == Some(name);
        let mark = if current { "*" } else { "" };
        rows.push(vec![mark.to_owned(), name.clone(), context.urls.join(", "), token.clone()]);
        documents.push(json!({ "name": name, "current": current, "urls": context.urls, "token": token }));
    }
    output.rows(&["CURRENT", "NAME", "URL", "TOKEN"], &rows, &Value::Array(documents))
}
