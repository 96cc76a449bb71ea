package teamdir

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/printable"
)

// Machine is the team's entry for one machine: its name, labels, keys and SSH link.
type Machine struct {
	Header
	ID   string `toml:"id" json:"id"`
	Name string `toml:"name,omitempty" json:"name,omitempty"`
	// Deleted marks a deleted machine. Simply removing the entry's file would not work, because a missing file has no
	// signature.
	Deleted     bool   `toml:"deleted,omitempty" json:"deleted,omitempty"`
	AudienceKey string `toml:"address,omitempty" json:"address,omitempty"` // the encryption key and audience for orders (an orderformat.AudienceKey)
	// SigningKey is the machine's signing key. Only a team with a chain has it.
	SigningKey machinekey.Public `toml:"key,omitempty" json:"key,omitempty"`
	// Labels holds the labels that members signed. Only a team with a chain records them.
	Labels map[string]string `toml:"labels,omitempty" json:"labels,omitempty"`
	// JoinAudienceKey and JoinSigningKey are the public halves of the one-time encryption key and signing key in the machine's
	// admission file. fleet uses them until it learns the machine's own encryption key, AudienceKey. Only a team with a
	// chain records them.
	JoinAudienceKey string            `toml:"join_address,omitempty" json:"join_address,omitempty"`
	JoinSigningKey  machinekey.Public `toml:"join_key,omitempty" json:"join_key,omitempty"`
	Link            *Link             `toml:"link,omitempty" json:"link,omitempty"`
	HostKeyPins     []HostKeyPin      `toml:"pin,omitempty" json:"pins,omitempty"` // of the machine and of its jump hosts
}

// AsDeleted returns what remains of a deleted machine. It keeps the name and naming.ReplacedByLabel, because releases use
// them to find the machine that has taken its place.
func (m *Machine) AsDeleted() Machine {
	deleted := Machine{Header: m.Header, ID: m.ID, Name: m.Name, Deleted: true}
	deleted.copyLabel(m, partLabelPrefix+naming.ReplacedByLabel)
	return deleted
}

// Link is an SSH destination that works for every member, regardless of their SSH configuration. It supports only a
// fixed set of options, because arbitrary SSH options would let one member run programs or read files on another's
// workstation.
type Link struct {
	Host         string `toml:"host" json:"host"`
	Port         int    `toml:"port,omitzero" json:"port,omitempty"`
	Account      string `toml:"account" json:"account"`
	Jump         string `toml:"jump,omitempty" json:"jump,omitempty"` // as for ssh -J
	HostKeyAlias string `toml:"host_key_alias,omitempty" json:"host_key_alias,omitempty"`
	ProxyCommand string `toml:"proxy_command,omitempty" json:"proxy_command,omitempty"` // with its tokens expanded

	Transport        string            `toml:"transport,omitempty" json:"transport,omitempty"` // the name of a plugin
	TransportOptions map[string]string `toml:"transport_options,omitempty" json:"transport_options,omitempty"`

	DataDir        string `toml:"data_dir" json:"data_dir"`
	RuntimeDir     string `toml:"runtime_dir" json:"runtime_dir"`
	ServiceScope   string `toml:"scope" json:"scope"`
	ServiceManager string `toml:"service_manager" json:"service_manager"`
}

// UsesSudo reports whether each user logs in to their own account on the host, and then reaches Account through sudo.
func (l *Link) UsesSudo() bool {
	return strings.HasPrefix(l.ServiceManager, sshlink.SudoServiceManagerPrefix)
}

// HostKeyPin is the host key of an SSH server.
type HostKeyPin struct {
	Host         string `toml:"host" json:"host"`
	ViaJumpHosts string `toml:"via,omitempty" json:"via,omitempty"` // the jump hosts before it
	Key          string `toml:"key" json:"key"`                     // as in authorized_keys; empty after fleet trust rm
}

func (l *Link) transport() sshconfig.Transport {
	return sshconfig.Transport{Name: l.Transport, Options: l.TransportOptions}
}

// DescribeLocalProgram describes what the link would run on a user's workstation: its ProxyCommand, or its transport plugin
// with all options. It is empty if the link runs nothing. Users approve this text, so two valid links produce the same text
// only if they run the same thing.
func (l *Link) DescribeLocalProgram() string {
	if l.Transport == "" {
		return l.ProxyCommand
	}
	text := "--transport " + l.Transport
	for _, pair := range l.transport().OptionPairs() {
		text += " --transport-option " + strconv.Quote(pair)
	}
	return text
}

// Destination converts the link to an ssh destination and flags.
func (l *Link) Destination() (string, sshconfig.Flags) {
	flags := sshconfig.Flags{Port: l.Port, ProxyJump: l.Jump, Transport: l.Transport, TransportOptions: l.transport().OptionPairs()}
	if l.HostKeyAlias != "" {
		flags.Options = append(flags.Options, "HostKeyAlias="+l.HostKeyAlias)
	}
	if l.ProxyCommand != "" {
		flags.Options = append(flags.Options, "ProxyCommand="+strings.ReplaceAll(l.ProxyCommand, "%", "%%"))
	}

	host := l.Host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}

	if l.Port != 0 && l.Port != 22 { // put the port in the destination, because listings do not show flags
		host += ":" + strconv.Itoa(l.Port)
		flags.Port = 0
	}

	if l.UsesSudo() {
		return host, flags
	}

	return l.Account + "@" + host, flags
}

// isShellSafe reports whether text is safe to use unquoted in a shell. This matters because ssh substitutes host and account
// names into the user's own ProxyCommand without quoting them.
func isShellSafe(text string) bool {
	matches, _ := regexp.MatchString(`^[\w\[][\w.:@\[\]-]*$`, text)
	return matches
}

// Check returns an error if the link is malformed or unsafe to use.
func (l *Link) Check() error {
	words := []string{l.Host, l.Account, l.ServiceScope, l.ServiceManager}
	if l.Jump != "" {
		words = append(words, strings.Split(l.Jump, ",")...)
	}
	if l.HostKeyAlias != "" {
		words = append(words, l.HostKeyAlias)
	}

	for _, word := range words {
		if !isShellSafe(word) {
			return fmt.Errorf("%q is not a plain name", word)
		}
	}

	unprintable := func(text string) bool { return printable.Line(text) != text }
	switch {
	case l.Port < 0 || l.Port > 65535:
		return fmt.Errorf("%d is not a port", l.Port)
	case !path.IsAbs(l.DataDir) || !path.IsAbs(l.RuntimeDir):
		return errors.New("the agent's directories are not absolute paths")
	case slices.ContainsFunc([]string{l.ProxyCommand, l.DataDir, l.RuntimeDir}, unprintable):
		return errors.New("the link contains a control character")
	case l.ProxyCommand != "" && l.Jump != "":
		return errors.New("the link has both a jump host and a ProxyCommand")
	case l.ProxyCommand != "" && l.Transport != "":
		return errors.New("the link has both a transport and a ProxyCommand")
	case strings.HasPrefix(l.ProxyCommand, "-"):
		return errors.New("the link's ProxyCommand starts with a dash")
	case l.Transport != "" || len(l.TransportOptions) > 0:
		return l.transport().Check()
	}

	return nil
}

// Check returns an error if the entry is malformed or unsafe to use. It does not validate the host keys in HostKeyPins.
func (m *Machine) Check() error {
	if !wire.IsMachineID(m.ID) {
		return fmt.Errorf("%q is not a machine ID", m.ID)
	}
	if m.Name != "" && wire.CheckName(m.Name) != nil {
		return fmt.Errorf("%q: %w", m.Name, wire.ErrName)
	}

	for _, address := range []string{m.AudienceKey, m.JoinAudienceKey} {
		if _, err := orderformat.ParseAudienceKey(address); err != nil && address != "" {
			return errors.New("the machine's encryption key is malformed")
		}
	}

	for _, key := range []machinekey.Public{m.SigningKey, m.JoinSigningKey} {
		if _, err := key.ParseSSHKey(); err != nil && key != "" {
			return err
		}
	}

	if m.Link == nil {
		return nil
	}

	return m.Link.Check()
}

// DisplayName returns the machine's name, or its ID if it has none.
func (m *Machine) DisplayName() string {
	if m.Name == "" {
		return m.ID
	}
	return m.Name
}
