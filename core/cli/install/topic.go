package install

import "fleet.example/fleet/core/command"

// HostsTopic is fleet help hosts.
var HostsTopic = command.Topic{Name: "hosts", Summary: "how fleet install reads a file of hosts, and sets each one up", Text: `
With --hosts, each line of FILE is HOST [fingerprint=SHA256:…] [name=NAME] [sudo=yes]
[label.KEY=VALUE]. Each host has one result, as described in fleet help selectors.
Without --json, the results are lines of text on a terminal and JSON Lines elsewhere.
A machine that is already admitted gets the name and the labels of its line. Its other
labels stay. HOST and NAME can have a range, such as web[01:12]. FILE can also be an
Ansible inventory, or a CSV file with the columns host, user, port, name, fingerprint,
sudo and label.KEY. fleet checks the whole file before it connects.

With --sudo, fleet logs in as you, and installs root's agent through sudo. Each colleague
then reaches it from an account of their own. If sudo needs a password, fleet asks once,
at the terminal or through SSH_ASKPASS. --sudo --replace moves a machine out of a personal
account. It keeps the name, the labels and the account's files, and sends no release.

The machine accepts orders (fleet order), and a new URL or root certificate of the plane
(fleet rotate url, fleet rotate ca), only if a key in --signers signed them. Without
--signers, a machine that you admit gets your key, and a machine that is already admitted
keeps its signers. The plane cannot change them; fleet signers can.

The machine reaches the plane through the proxy in --proxy, or else through HTTPS_PROXY
of the account's login. fleet proxy changes the proxy later.

With --listen, programs on the machine that cannot use a UNIX socket reach the agent
through a loopback port. Each request needs a token, which agentd token creates on the
machine. The agent refuses browsers.`}
