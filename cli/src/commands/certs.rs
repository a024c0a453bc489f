//! `certs`: creates a certificate authority, and certificates for nodes.

use std::path::PathBuf;

use hub_devtools::certificates::{AUTHORITY_DAYS, Authority, CertificateError, CertificateFiles, NODE_DAYS};
use serde_json::json;

use crate::args::OutputArgs;
use crate::{Failure, Output, arg_parsers, note};

/// Create an authority and certificates for the nodes of a cluster.
#[derive(Debug, clap::Args)]
#[command(after_help = format!("\
The authority is good for {AUTHORITY_DAYS} days, the certificate of a node for {NODE_DAYS}. To renew it, run the command again \
and copy the node's two files to their place: a running node uses them within seconds.

An authority that is in the folder issues the new certificates. Keep authority.key off the nodes: they need only authority.pem.

Example: message-hub certs --out certs --node hub-1,10.0.0.1 --node hub-2,10.0.0.2 --node hub-3,10.0.0.3"))]
pub(crate) struct Args {
    /// The folder of the authority and all certificates; created if there is none.
    #[arg(long, default_value = "certs", value_name = "DIR")]
    out: PathBuf,
    /// A node: all names and addresses that clients call it by, separated by commas; repeat it for each node.
    /// `localhost`, 127.0.0.1 and ::1 are always added.
    #[arg(long = "node", required = true, num_args = 1.., value_name = "NAME_OR_ADDRESS,…")]
    nodes: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl From<CertificateError> for Failure {
    fn from(error: CertificateError) -> Self {
        match error {
            CertificateError::Name(_) => Self::Usage(error.to_string()),
            error => Self::failed(error),
        }
    }
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let authority = Authority::open(&arg_parsers::expand_path(&args.out)?)?;
    let mut made = Vec::new();
    if authority.is_new() {
        made.push(("authority".to_owned(), authority.files()));
    }
    for node in &args.nodes {
        let names: Vec<String> = node.split(',').map(|name| name.trim().to_owned()).collect();
        made.push((names.join(", "), authority.issue(&names)?));
    }
    let path = |path: &PathBuf| path.display().to_string();
    let row = |(of, CertificateFiles { certificate, key }): &(String, CertificateFiles)| {
        vec![of.clone(), path(certificate), path(key)]
    };
    let rows: Vec<Vec<String>> = made.iter().map(row).collect();
    let document = made
        .iter()
        .map(|(of, files)| json!({"of": of, "certificate": files.certificate, "key": files.key}))
        .collect();
    let output = Output::new(args.output.output);
    output.rows(&["OF", "CERTIFICATE", "KEY"], &rows, &document)?;
    if output.is_table() {
        note(
            "copy each node's own two files and authority.pem to that node, but keep authority.key elsewhere. Then name the files \
             in `raft.tls` and `rest.tls`",
        );
    }
    Ok(())
}
