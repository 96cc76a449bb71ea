//go:build linux

package lab

import (
	"fmt"
	"regexp"
	"slices"
)

// HostSpec describes a host. With only a name, it is an ordinary server with one account
// "user".
type HostSpec struct {
	// Name is the host name: lower-case letters, digits and dashes.
	Name string
	// Accounts are the accounts of the host. The default is one account "user".
	Accounts []Account
	// AuthorizedKeys are additional lines for the authorized_keys file of every account.
	AuthorizedKeys []string
	// NoLabKey removes the lab's key from authorized_keys.
	NoLabKey bool
	// SSHDConfig is sshd_config(5) text. Its values replace those of the lab.
	SSHDConfig string
	// NoSFTP disables the sftp subsystem.
	NoSFTP bool
	// Dropbear runs dropbear instead of sshd. SSHDConfig and NoSFTP then have no effect.
	Dropbear bool
	// Also contains the additional SSH servers of the host. They have the same ed25519 host key
	// as the main server.
	Also []Server
	// NoSystemd boots busybox's init, and removes the programs of systemd. Only PowerCut
	// can turn such a host off. It needs the package busybox-static.
	NoSystemd bool
	// Debian13 boots a server as providers ship it, with sudo-rs, socket-activated SSH, no polkit and none of this
	// machine's programs. It cannot be combined with another SSH server or init. See HasDebian13.
	Debian13 bool
	// IPv6Only gives the host no IPv4 address. The host reaches the plane at PlaneAddr6. Hidden,
	// From, and the methods of Lab that change a host's network do not work with it.
	IPv6Only bool
	// NetAdmin lets root on the host change the firewall and the routes of the host's own network namespace.
	NetAdmin bool
	// Hidden blocks connections from the operator. Only the hosts in From reach this host.
	Hidden bool
	// From contains the names of the hosts that can reach this one. They must already exist in
	// the same lab.
	From []string
	// Layout puts the directories that an installation writes to on ext4, so that PowerCut loses what was not
	// flushed. Homes must be below /home, and HomeBytes and NoExec have no effect. See NeedPowerCuts.
	Layout Layout
	// Prepare changes the host's disk before the first boot. root is the host's root directory.
	// Files below /run and /tmp are not visible, because the host mounts its own directories there.
	Prepare func(root string) error
}

// Account is one login account of a host.
type Account struct {
	Name string `json:"name"`
	// UID is the user and group ID. The default is 2001 or higher.
	UID int `json:"uid"`
	// Home is the home directory. It can contain spaces, and is a separate file system. The
	// default is /home/NAME.
	Home string `json:"home"`
	// Shell is the path of the login shell. The default is /bin/bash.
	Shell string `json:"shell"`
	// NoLinger disables lingering, so that the account's services end with its last
	// session.
	NoLinger bool `json:"no_linger,omitempty"`
	// HomeBytes is the size of the home directory. The default is 1 GiB.
	HomeBytes int64 `json:"home_bytes"`
	// NoExec mounts the home directory noexec.
	NoExec bool `json:"no_exec,omitempty"`
	// Password is a crypt(3) hash. By default, no password works.
	Password string `json:"-"`
	// Files has the contents of additional files, by their path in the home directory. They
	// belong to the account and have mode 0644.
	Files map[string]string `json:"-"`
}

// Server is an additional SSH server of a host.
type Server struct {
	Port int
	// Kind is the server program. The default is sshd.
	Kind ServerKind
	// SSHDConfig and NoSFTP work as in HostSpec. They apply only to sshd.
	SSHDConfig string
	NoSFTP     bool
}

// ServerKind is the name of an SSH server program.
type ServerKind string

const (
	Dropbear ServerKind = "dropbear" // package dropbear-bin
	TinySSH  ServerKind = "tinysshd" // package tinysshd
)

var (
	hostName    = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?$`)
	accountName = regexp.MustCompile(`^[a-z_][a-z0-9_-]{0,31}$`)
)

// complete fills in the defaults and refuses invalid values.
func (s HostSpec) complete() (HostSpec, error) {
	if !hostName.MatchString(s.Name) {
		return s, fmt.Errorf("cannot make host: invalid name %q", s.Name)
	}
	if s.IPv6Only && (s.Hidden || len(s.From) > 0) {
		return s, fmt.Errorf("cannot make host %s: IPv6Only cannot be combined with Hidden or From", s.Name)
	}

	s.Accounts = slices.Clone(s.Accounts)
	if len(s.Accounts) == 0 {
		s.Accounts = []Account{{Name: "user"}}
	}

	for i := range s.Accounts {
		a := &s.Accounts[i]
		if !accountName.MatchString(a.Name) {
			return s, fmt.Errorf("cannot make host %s: invalid account name %q", s.Name, a.Name)
		}

		if a.Name == "root" {
			a.Home = "/root"
		} else if a.UID == 0 {
			a.UID = 2001 + i
		}

		if a.Home == "" {
			a.Home = "/home/" + a.Name
		}
		if a.Shell == "" {
			a.Shell = "/bin/bash"
		}
		if a.HomeBytes == 0 {
			a.HomeBytes = 1 << 30
		}

		if a.Password == "" {
			a.Password = "*"
		}
	}

	return s, nil
}
