package cli

import (
	"strings"

	"fleet.example/fleet/core/cli/agent"
	"fleet.example/fleet/core/cli/helpcodes"
	"fleet.example/fleet/core/cli/install"
	"fleet.example/fleet/core/cli/order"
	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
)

var topics = []command.Topic{
	whichTopic,
	{Name: "exit-codes", Summary: "the meaning of exit codes", Text: `
  0  success
  1  failure
  2  usage error: the command line or the configuration is wrong
  3  some of many failed
  4  a person must log in or approve
  5  not found, at the plane or on the machine
  6  host key unknown or changed
  7  unreachable
  8  timed out, or deferred
  9  refused or blocked
130  interrupted

fleet exec, shell, attach, order wait and order submit --wait return the exit code of the
remote command, or 128 plus the number of the signal that ended it. Like ssh, they return 255
for their own failures. A usage error is 2 there too.

fleet run, and order wait for a batch, return 3 if some machines failed, and 8 if none failed
and some still wait. With one machine that has run the command, fleet run returns the exit code
of the command, but 3 instead of 8 if a selector chose the machine. See also fleet help strict.

With --json or --jsonl, an error is one fleet.error/v1 document on standard error. It
contains the exit code, and a code that fleet help code explains.`},
	{Name: "strict", Summary: "the rules for scripts and jobs", Text: `
Set FLEET_STRICT=1 in every script, or pass --strict. Programs named fleet-NAME inherit it.

  - Machine names are exact.
  - A label or fact key that no machine has is an error.
  - An empty selection fails in commands that act or wait, such as exec, run,
    cp and wait. Lists, and commands that converge on a state, succeed.
  - With --json or --jsonl, one machine gives the same document and exit code
    as many.
  - Output in JSON is always a string. If it is not UTF-8, a _b64 field has
    the exact bytes.
  - Piped input is an error without -i or -n. A closed, empty pipe is fine.
  - A time limit exits 8 unless something else failed. An order that its
    machine kills at --timeout counts as failed.
  - A successful --detach reports "ok": true, and ls -o name prints no header.
  - An install fails if the agent would not survive a logout.`},
	helpcodes.CodeTopic(),
	helpcodes.SchemaTopic(),
	{Name: "selectors", Summary: "how to name one machine, or select many", Index: selectorFlags, Text: `
MACHINE is an exact ID, an exact name, or a unique prefix of either. If several machines
match, the command fails and lists them. delete, uninstall and host unlink cannot be undone
and accept no prefix. A prefix never ends inside a number, so db1 does not stand for db10.
The name of a deleted or renamed machine is never a prefix, and strict mode accepts none.

Commands that connect to a machine search the links on this computer first, then ask the
plane. An exact match always wins over a prefix. A prefix therefore needs the plane; the
full name or ID of a linked machine does not.

If the usage says MACHINE…|SELECTOR, you can name several machines. Quote ranges and patterns:

  web-1 db-1      each is an ID, a name or a prefix
  'web-[1-3,5]'   exact names; commas also separate names
  'web-*'         a pattern, with * and ?; it needs the plane
  -               the names on standard input, for example from fleet ls -o name

Flags can select machines instead. -l k=v,k2!=v2 and -l 'k in (a,b)' select by labels;
-l k selects the machines that have the label k, and -l '!k' the others.
k!=v and 'k notin (a,b)' also select machines without the label. The flags at the end of this
page select by other things. Nobody verifies the facts that machines report.
A machine must match all given flags. --all selects every machine. The plane is asked once,
at the start.

  --reachable     leave out the machines that have no link
  --yes           confirm the selection, for commands that cannot be undone
  --dry-run       list the machines and connect to none
  --parallel N    work on N machines at once (default 16), or on a
                  percentage of them, such as 20%
  --max-failed N  start no more after N failures; work that has begun is
                  finished, and the other machines count as not begun

For run and order submit, the plane applies --parallel and --max-failed, and --parallel has no
default: see fleet help rollouts. For run, a selector that matches no machine is an error.

Each machine has one result. Failures with the same cause share a message, and the summary has
the command that repeats the work for the machines that failed or were not begun. The exit code is 3 if some machines failed, and 0 if none was
selected. With --jsonl, each result is one line as soon as it exists:
{"machine","name","ok","exit","error","document"}. "document" is what --json prints for one
machine. The last line is {"schema":"fleet.summary/v1","ok":N,"failed":N}, with "not_begun"
if that is not 0. --json prints one fleet.results/v1 document, sorted by name.

exec, run and logs print each line of output after the name of its machine. With --group, exec,
run and order output print each different output once. With --jsonl, it is
{"machine","name","stream","data"}. "data" is a line, or a part of a long line. Output that
is not UTF-8 is in "data_b64" instead. In the results of exec, "exit" is the exit code of
the remote command, or 255 with an "error" if fleet itself failed.

An interrupt is passed to the commands that exec runs. Orders stay at the plane. All other
commands stop.`},
	order.FilesTopic,
	order.RolloutsTopic,
	install.HostsTopic,
	agent.UpdatesTopic,
}

func selectorFlags() [][2]string { return fanout.SelectFlags()[1:].Index() }

// environmentTopic takes the keys and the variables from the code that reads them.
func environmentTopic(app *command.App) command.Topic {
	variables := func() [][2]string { return app.Variables(otherVariables) }
	return command.Topic{Name: "environment", Summary: "configuration, variables and files", Index: variables, Text: `
A flag overrides its variable. The variable overrides $XDG_CONFIG_HOME/fleet/config.toml, and that
file overrides /etc/fleet/config.toml. These files have the keys ` + strings.Join(localstate.SettingKeys(), ", ") + `.
An unknown key is an error. fleet config shows each value and where it comes from.

Login sessions, host key pins and links are in $XDG_STATE_HOME/fleet. Sockets are in
$XDG_RUNTIME_DIR/fleet, /run/user/UID/fleet or /tmp/fleet-UID. $XDG_CACHE_HOME/fleet caches
your SSH configuration and can be deleted.`}
}

// otherVariables has the variables that are more than the value of a flag.
var otherVariables = [][2]string{
	{"FLEET_ARTIFACT_DIR", "the first directory to search for artifacts"},
	{factory.InviteVariable, "the invitation of a job, as a path or as its content"},
	{"FLEET_PLUGIN_DIR", "the first directory to search for plugins"},
	{"FLEET_SIGN_KEY", "the private key of a job, as a path or as its content; or the path of the key that signs artifacts"},
	{"HTTPS_PROXY, NO_PROXY", "the proxy for the plane and the depot"},
	{"NO_COLOR, TERM=dumb", "print no colors"},
	{"AWS_*", "the credentials for a depot in a bucket: see fleet help depot use"},
	{"SSL_CERT_FILE, SSL_CERT_DIR", "the public roots of trust"},
	{"TMPDIR, TZ", "the directory for temporary files, and the time zone"},
	{"XDG_DATA_HOME", "has your plugins and artifacts, below fleet"},
	{"SSH_AUTH_SOCK", "the socket of your ssh-agent"},
}
