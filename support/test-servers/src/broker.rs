//! What an operator does to RabbitMQ with `rabbitmqctl`. That program takes seconds to start, so this module
//! calls the same functions of the broker through `erl_call`.

use anyhow::Context;

use crate::engine::Engine;
use crate::kind::{LOGIN, NODE};

/// Administers one virtual host of a RabbitMQ server. Every call fails if the server is not running or
/// refuses it.
#[derive(Clone, Copy, Debug)]
pub struct BrokerAdmin<'a> {
    container: &'a str,
    virtual_host: &'a str,
}

/// A queue, as the broker lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue {
    pub name: String,
    /// Its type, such as `quorum`.
    pub kind: String,
    /// How many messages wait for a consumer.
    pub ready: usize,
}

#[expect(clippy::missing_errors_doc, reason = "all calls fail for the same reasons")]
impl<'a> BrokerAdmin<'a> {
    pub(crate) const fn new(container: &'a str, virtual_host: &'a str) -> Self {
        Self { container, virtual_host }
    }

    /// Evaluates Erlang expressions in the broker, and returns what they print. `Host` is the name of the
    /// virtual host, and `Me` the acting user. To check a result, match it: `ok = …`.
    pub async fn eval(&self, expressions: &str) -> anyhow::Result<String> {
        let host = binary(self.virtual_host);
        let me = binary(LOGIN);
        let program = format!("Host = {host}, Me = {me}, {expressions}, done.");
        let call = r#"printf '%s\n' "$1" | erl_call -sname "$2" -R -fetch_stdout -e"#;
        let printed =
            Engine::get().await?.exec(self.container, &["sh", "-c", call, "sh", &program, NODE]).await?;
        let output = printed.trim_end().strip_suffix("{ok, done}");
        Ok(output.with_context(|| format!("{expressions}: {printed}"))?.to_owned())
    }

    /// One line for each element of an Erlang list, printed in this format.
    async fn list(&self, format: &str, list: &str) -> anyhow::Result<Vec<String>> {
        let printed = self.eval(&format!(r#"[io:format("{format}~n", [One]) || One <- {list}]"#)).await?;
        Ok(printed.lines().map(str::to_owned).collect())
    }

    /// When the server was started, in milliseconds since 1970.
    pub async fn started(&self) -> anyhow::Result<u64> {
        let time = "erlang:system_info(start_time) + erlang:time_offset()";
        let print = format!("io:write(erlang:convert_time_unit({time}, native, millisecond))");
        Ok(self.eval(&print).await?.parse()?)
    }

    /// Sets the share of the machine's memory above which the server blocks publishers.
    pub async fn limit_memory(&self, share: f64) -> anyhow::Result<()> {
        self.change(&format!("vm_memory_monitor:set_vm_memory_high_watermark({share:?})")).await
    }

    /// Adds a virtual host to the server, with all rights for the user of the tests.
    pub async fn add_virtual_host(&self, name: &str) -> anyhow::Result<()> {
        let add = format!("rabbit_vhost:add({}, Me), ok = {}", binary(name), permit(LOGIN, name, [".*"; 3]));
        self.change(&add).await
    }

    /// The names of the server's virtual hosts.
    pub async fn virtual_hosts(&self) -> anyhow::Result<Vec<String>> {
        self.list("~s", "rabbit_vhost:list_names()").await
    }

    /// Adds a user without any right to the server.
    pub async fn add_user(&self, name: &str, password: &str) -> anyhow::Result<()> {
        let name = binary(name);
        let password = binary(password);
        self.change(&format!("rabbit_auth_backend_internal:add_user({name}, {password}, Me)")).await
    }

    /// Sets the patterns of what a user may configure, write to and read from.
    pub async fn permit(&self, user: &str, rights: [&str; 3]) -> anyhow::Result<()> {
        self.change(&permit(user, self.virtual_host, rights)).await
    }

    /// Sets the limits of the virtual host, written in JSON.
    pub async fn limit(&self, limits: &str) -> anyhow::Result<()> {
        self.change(&format!("rabbit_vhost_limit:parse_set(Host, {}, Me)", binary(limits))).await
    }

    /// Removes the limits of the virtual host.
    pub async fn clear_limits(&self) -> anyhow::Result<()> {
        self.change("rabbit_vhost_limit:clear(Host, Me)").await
    }

    /// Sets the one policy of the virtual host, for names that match `pattern`. `applies_to` is `all`, or a
    /// type such as `quorum_queues`.
    pub async fn set_policy(&self, pattern: &str, applies_to: &str, json: &str) -> anyhow::Result<()> {
        let [pattern, applies_to, json] = [pattern, applies_to, json].map(binary);
        let arguments = format!(r#"Host, <<"test">>, {pattern}, {json}, 0, {applies_to}, Me"#);
        self.change(&format!("rabbit_policy:parse_set({arguments})")).await
    }

    /// For each connection, a hash that identifies it.
    pub async fn connections(&self) -> anyhow::Result<Vec<String>> {
        self.list("~w", "lists:map(fun erlang:phash2/1, rabbit_connection_tracking:list(Host))").await
    }

    pub async fn close_connections(&self) -> anyhow::Result<()> {
        let all = "rabbit_connection_tracking:list(Host)";
        self.change(&format!(r#"rabbit_connection_tracking:close_connections({all}, "bye", 0)"#)).await
    }

    pub async fn queues(&self) -> anyhow::Result<Vec<Queue>> {
        let print = r#"lists:foreach(
            fun([{name, Name}, {type, Type}, {messages_ready, Ready}]) ->
                io:format("~s ~s ~w~n", [element(4, Name), Type, Ready])
            end,
            rabbit_amqqueue:info_all(Host, [name, type, messages_ready]))"#;
        let queue = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
            [name, kind, ready] => Ok(Queue { name: name.into(), kind: kind.into(), ready: ready.parse()? }),
            _ => anyhow::bail!("not a queue: {line}"),
        };
        self.eval(print).await?.lines().map(queue).collect()
    }

    /// Removes the waiting messages from a queue, and returns their number.
    pub async fn purge(&self, queue: &str) -> anyhow::Result<usize> {
        let purge = format!(
            "{{ok, Queue}} = rabbit_amqqueue:lookup(rabbit_misc:r(Host, queue, {})), \
             {{ok, Count}} = rabbit_amqqueue:purge(Queue), io:write(Count)",
            binary(queue)
        );
        Ok(self.eval(&purge).await?.parse()?)
    }

    /// Makes a call that returns `ok` if it succeeds.
    async fn change(&self, call: &str) -> anyhow::Result<()> {
        self.eval(&format!("ok = {call}")).await.map(drop)
    }
}

/// The call that sets a user's rights in a virtual host.
fn permit(user: &str, virtual_host: &str, [configure, write, read]: [&str; 3]) -> String {
    let arguments = [user, virtual_host, configure, write, read].map(binary).join(", ");
    format!("rabbit_auth_backend_internal:set_permissions({arguments}, Me)")
}

/// ASCII text as an Erlang binary.
fn binary(text: &str) -> String {
    format!("<<{text:?}>>")
}
