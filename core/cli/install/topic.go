package install

import "fleet.example/fleet/core/command"

// HostsTopic is fleet help hosts.
var HostsTopic = command.Topic{Name: "hosts", Summary: "how fleet install reads a hosts file and sets up each host", Text: `
With --hosts, each line of FILE is HOST [fingerprint=SHA256:…] [name=NAME] [sudo=yes]
[label.KEY=VALUE]. fleet reports one result per host, as described in fleet help selectors.
Without --json, the results are text on a terminal and JSON Lines otherwise. A machine that is
already admitted gets the name and labels from its line, and keeps its other labels. HOST and
NAME can contain a range, such as web[01:12]. FILE can also be an Ansible inventory, or a CSV
file with the columns host, user, port, name, fingerprint, sudo and label.KEY. fleet validates
the whole file before it connects.

With --sudo, fleet logs in as you and uses sudo to install the agent as root. Colleagues then
reach the agent from their own accounts. If sudo needs a password, fleet asks for it once, on
the terminal or through SSH_ASKPASS. --sudo --replace moves a machine from a personal account to
root. It keeps the name, the labels and the account's files, and does not send releases.

The machine accepts orders (fleet order) and changes to the plane's URL or root certificate
(fleet rotate url, fleet rotate ca) only if they are signed with a key in --signers. Without
--signers, a new machine gets your key, and a machine that is already admitted keeps its
signers. The plane cannot change the signers; use fleet signers for that.

The machine reaches the plane through the proxy in --proxy, or otherwise through HTTPS_PROXY
from the account's login environment. Use fleet proxy to change it later.

With --listen, programs on the machine that cannot use a UNIX socket can reach the agent through
a loopback port. Each request needs a token, which you create with agentd token on the machine.
The agent refuses requests from browsers.`}

// RestoreTopic is fleet help restore.
var RestoreTopic = command.Topic{Name: "restore", Summary: "how to restore the server", Text: `
Point the server's name at a new host. On an administrator's workstation, run:

  fleet setup USER@HOST --restore FILE   with the latest backup
  fleet admit --again                    for machines newer than the backup

Owners' workstations have latest.backup in ~/fleet-keys or ~/fleet-backups. If the
server was broken into or damaged, choose one of the earlier backups there.

If those keys are stolen, see fleet help stolen. The guide docs/guides/backup.md has the details.
Packages install it under /usr/share/doc/fleet.`}

// StolenTopic is fleet help stolen.
var StolenTopic = command.Topic{Name: "stolen", Summary: "what to run after a theft", Text: `
  a member's laptop   fleet team stolen NAME --since 2d --server USER@HOST
  the server's keys   fleet setup USER@HOST --new-keys
  a machine           fleet delete MACHINE
  a disk image        fleet image retire NAME
  a token             fleet token rm NAME`}
