package cli

import (
	"strings"

	"fleet.example/fleet/core/cli/agent"
	"fleet.example/fleet/core/cli/helpcodes"
	"fleet.example/fleet/core/cli/install"
	"fleet.example/fleet/core/cli/order"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
)

var topics = []command.Topic{
	whichTopic,
	{Name: "exit-codes", Summary: "the meaning of exit codes", Text: `
  0  success
  1  failure
  2  usage error: the command line or the configuration is wrong
  3  failed for some machines or files
  4  a user must log in or approve
  5  not found, at the plane or on the machine
  6  host key unknown or changed
  7  unreachable
  8  timed out, or deferred
  9  refused or blocked
130  interrupted

If a remote command exits with N, other than 0, fleet returns:

                                  text   --jsonl   --json   --strict with JSON
  exec, one machine by name       N      N         3        3
  exec, a selector or a list      3      3         3        3
  run, one machine                N      N         N        3
  run, several machines           3      3         3        3

N is 128 plus the signal number if a signal killed the command. fleet run turns 8 into 3, and
with --strict it treats any selector as several machines. In JSON, each result's "exit" has N.

fleet shell, attach, order wait and order submit --wait also return N. Like ssh, they and exec
return 255 for their own failures. Usage errors still return 2. fleet run, and order wait for a
batch, return 3 if some machines failed, and 8 if none failed but some are still waiting.

With --json or --jsonl, an error is one fleet.error/v1 document on standard error. It
contains the exit code, and a code that fleet help code explains.`},
	{Name: "strict", Summary: "safeguards, and the output formats for scripts", Text: `
These safeguards always apply:

  - A label or fact key that no machine has is an error, unless it is one of
    fleet's own. Lists, and commands that converge on a state, fail only if
    the key is in an exclusion, or if fleet can suggest a similar one.
  - An exclusion that matches no machine is an error if a selected machine
    nearly matches it, as db1 does 'db-*', or env=prod does env!=production.
    So is a value with one typo in a word of four or more letters. A
    different number is never a near miss. Outside of lists, a pattern in
    --except must match some machine.
  - An empty selection fails in commands that act or wait, such as exec, run,
    cp, drain and wait. Lists, and commands that converge on a state, succeed.
  - Piped input is an error without -i or -n. An empty pipe is fine.
  - Output that is cut, or that is saved with gaps, fails the command. In
    JSON, a gap shows as "output_missing" instead.
  - An install fails if the agent would not survive a logout.

--ignore-missing accepts unknown keys, values with one typo, unused patterns and empty
selections, but no other near miss. --strict=false waives all of these safeguards for one command.

--strict, or FLEET_STRICT=1, selects formats that are easier to parse. Programs named fleet-NAME
inherit it.

  - With --json or --jsonl, the document and exit code are the same for one
    machine as for many.
  - Output in JSON is always a string. If it is not UTF-8, a _b64 field
    contains the exact bytes.
  - A timeout exits with 8 unless something else failed. An order that its
    machine kills at --timeout counts as failed.
  - ls -o name prints no header.

It also makes orders, --detach and selectors refuse any open pipe without -i or -n.`},
	helpcodes.CodeTopic(),
	helpcodes.SchemaTopic(),
	{Name: "selectors", Summary: "how to name one machine, or select many", IndexRows: selectorFlagIndex, Text: `
MACHINE is a full name, an ID, or a unique prefix of an ID. Names are never abbreviated, so db
does not match db-prod. delete, uninstall and host unlink cannot be undone, so they do not accept
ID prefixes either.

Commands that connect to a machine search this workstation's links first, then ask the plane.
The name or ID of a linked machine therefore works without the plane.

If the usage says MACHINE…|SELECTOR, you can name several machines. Quote ranges and patterns:

  web-1 db-1      each is a name or an ID
  'web-[1-3,5]'   exact names; commas also separate names
  'web-*'         a pattern, with * and ?; it needs the plane
  -               the names on standard input, for example from fleet ls -o name

You can also select machines with flags. -l k=v,k2!=v2 and -l 'k in (a,b)' select by label; -l k
selects machines that have the label k, and -l '!k' those that do not. k!=v and 'k notin (a,b)'
also match machines without the label. The flags at the end of this page select by other
properties. Facts that machines report are not verified. A machine must match all the flags you
pass. --all selects every machine. fleet queries the plane once, at the start.

  --reachable     skip machines that have no link
  --ignore-missing
                  accept an empty selection, and labels that no machine has,
                  unless they look like typos; delete and uninstall instead
                  skip the machines that are already gone
  --yes           confirm the selection, for commands that cannot be undone
  --dry-run       list the machines without connecting
  --parallel N    work on N machines at a time (default 16), or on a
                  percentage of them, such as 20%
  --max-failed N  start no more after N failures; work in progress
                  finishes, and the other machines count as not begun

For run and order submit, the plane enforces --parallel and --max-failed, and --parallel has no
default: see fleet help rollouts. fleet help strict lists the selections that fleet refuses.

fleet reports one result per machine. Failures with the same cause share a message, and the
summary includes the command to retry the machines that failed or were not started, except those
on which it may still be running. The exit
code is 3 if some machines failed. With --jsonl, each result is printed on one line as soon as
it is available:
{"machine","name","ok","exit","error","document"}. "document" is what --json prints for one
machine. Commands that converge on a state, such as label and drain, add "changed".
The last line is {"schema":"fleet.summary/v1","ok":N,"failed":N}, with "not_begun" if
that is not 0. --json prints one fleet.results/v1 document, sorted by name.

exec, run and logs prefix each line of output with the machine's name. With --group, exec, run
and order output print each distinct output once. With --jsonl, output lines have the form
{"machine","name","stream","data"}. "data" is a line, or a part of a long line. Output that is
not UTF-8 is in "data_b64" instead. In the results of exec, "exit" is the exit code of the
remote command, or 255 with an "error" if fleet itself failed.

When you interrupt fleet, exec forwards the interrupt to the remote commands, and orders stay
queued at the plane. All other commands stop.`},
	order.FilesTopic,
	order.RolloutsTopic,
	install.HostsTopic,
	install.RestoreTopic,
	install.StolenTopic,
	agent.UpdatesTopic,
}

func selectorFlagIndex() [][2]string { return fanout.FilterFlags()[1:].HelpRows() }

// environmentTopic returns the topic fleet help environment. It builds the lists of settings and variables from the
// code that reads them, so that they cannot go out of date.
func environmentTopic(app *command.App) command.Topic {
	variables := func() [][2]string { return app.EnvVariableRows(nonFlagEnvVars) }
	return command.Topic{Name: "environment", Summary: "configuration, variables and files", IndexRows: variables, Text: `
A flag overrides its variable, which overrides $XDG_CONFIG_HOME/fleet/config.toml, which
overrides /etc/fleet/config.toml. These files accept the keys ` + strings.Join(localstate.SettingKeys(), ", ") + `.
An unknown key is an error. fleet config shows each value and where it comes from.

Login sessions, host key pins and links are in $XDG_STATE_HOME/fleet. Sockets are in
$XDG_RUNTIME_DIR/fleet, /run/user/UID/fleet or /tmp/fleet-UID. $XDG_CACHE_HOME/fleet caches
your SSH configuration and can be deleted.`}
}

// nonFlagEnvVars documents the environment variables that do not simply set a flag.
var nonFlagEnvVars = [][2]string{
	{"FLEET_ARTIFACT_DIR", "the first directory to search for artifacts"},
	{factory.InviteVariable, "a job's invitation, as a path or as the file's contents"},
	{"FLEET_PLUGIN_DIR", "the first directory to search for plugins"},
	{"FLEET_SIGN_KEY", "a job's private key, as a path or as the file's contents; or the path of the key that signs artifacts"},
	{"HTTPS_PROXY, NO_PROXY", "the proxy for the plane and the depot"},
	{"NO_COLOR, TERM=dumb", "disable colors"},
	{"AWS_*", "the credentials for a depot in a bucket: see fleet help depot use"},
	{"SSL_CERT_FILE, SSL_CERT_DIR", "the trusted public root certificates"},
	{"TMPDIR, TZ", "the directory for temporary files, and the time zone"},
	{"XDG_DATA_HOME", "contains your plugins and artifacts, in the fleet subdirectory"},
	{"SSH_AUTH_SOCK", "the socket of your ssh-agent"},
}
