package sdk

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// Kind says which interface a plugin implements.
type Kind string

// The kinds of plugins.
const (
	KindTransport Kind = "transport" // implements Transport
	KindService   Kind = "service"   // implements ServiceManager
	KindProbe     Kind = "probe"     // implements Probe
)

// Protocol returns the protocol that this version of the SDK uses for plugins of this kind,
// such as fleet.probe.v1.
func (k Kind) Protocol() string { return "fleet." + string(k) + ".v1" }

// SchemaDescription is the schema of the JSON document that `NAME describe` prints.
const SchemaDescription = "fleet.plugin/v1"

// MaxDescription is the maximum size of the output of `NAME describe`, in bytes.
const MaxDescription = 64 << 10

// Description describes a plugin. fleet reads the description before running the plugin. The SDK fills in
// Schema, Kind and Protocols.
type Description struct {
	Schema  string `json:"schema"`
	Kind    Kind   `json:"kind"`    // the interface that the plugin implements
	Name    string `json:"name"`    // such as systemd; it must match [a-z0-9][a-z0-9-]{0,31}
	Version string `json:"version"` // the plugin's version
	// Protocols lists the protocols that the plugin can serve, such as
	// fleet.probe.v1.
	Protocols []string `json:"protocols"`
	// Targets lists the systems that the plugin supports, such as linux or
	// darwin/arm64. Empty means all.
	Targets []string `json:"targets"`
	// Commands lists the read-only commands that the plugin can run on a host before a person has confirmed the machine's
	// host key. Each entry is an argv. An argument that ends in * matches any argument with that prefix.
	Commands [][]string `json:"commands"`
	// Ways lists how a transport can connect to a target. The values are Way constants, such as WayJumps. Only
	// transports set this field. An empty list means that the transport supports only WayDirect.
	Ways []string `json:"ways,omitempty"`
	// Options has the keys that a transport accepts in Target.Options, each with one line of help. A key has the form of
	// a Name. fleet refuses all other options. Only transports set this field.
	Options map[string]string `json:"options,omitempty"`
	// Needs lists the conditions that a ScopeUser service requires to survive logouts and reboots. The values
	// are Need constants, such as NeedLinger. Only service managers set this field. fleet checks each condition
	// on the machine every few minutes, and reports a blocker if the machine does not meet it.
	Needs []string `json:"needs,omitempty"`
	// Summary describes the plugin in one line.
	Summary string `json:"summary,omitempty"`
}

// Values of Description.Ways. Each is a way in which a transport can connect to a target.
const (
	WayDirect  = "direct"        // a direct connection
	WayJumps   = "jumps"         // through the jump hosts in Target.Jumps
	WayProgram = "proxy_command" // through the program in Target.Proxy
)

// Values of Description.Needs. They apply only to ScopeUser services.
const (
	// NeedLinger means that lingering must be enabled for the account in systemd-logind.
	// Otherwise, the service stops at the account's last logout and does not start at boot. A
	// plugin that sets Detection.Linger can omit NeedLinger in Description.Needs.
	NeedLinger = "linger"
	// NeedLogin means that the account must stay logged in. The service always stops at the
	// account's last logout and does not start at boot.
	NeedLogin = "login"
	// NeedFirstLogin means that the service does not start at boot, but when the account logs in. It keeps
	// running after the end of an SSH login. This causes a warning, and the machine accepts work.
	NeedFirstLogin = "first-login"
	// NeedBackground means that the system must not kill the account's processes at its last
	// logout (KillUserProcesses=no or KillExcludeUsers in logind.conf).
	NeedBackground = "background"
	// NeedCrontab means that the account's crontab must have an @reboot line that runs a program under
	// Spec.DataDir/service/.
	NeedCrontab = "crontab"
)

// FileName returns the file name of the plugin's executable, fleet-KIND-NAME.
func (d Description) FileName() string { return "fleet-" + string(d.Kind) + "-" + d.Name }

// These expressions are compiled on first use, so that programs such as fleet-host start faster when they need
// no plugin.
var (
	fileNamePattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^fleet-(transport|service|probe)-([a-z0-9][a-z0-9-]{0,31})$`)
	})
	optionKeyPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,31}$`)
	})
	protocolPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^fleet\.(transport|service|probe)\.v[1-9][0-9]{0,3}$`)
	})
)

// ParseFileName splits the base name of an executable into kind and name. It
// returns false for any other file, such as a checksum file next to a plugin.
func ParseFileName(base string) (Kind, string, bool) {
	m := fileNamePattern().FindStringSubmatch(base)
	if m == nil {
		return "", "", false
	}
	return Kind(m[1]), m[2], true
}

// ErrDescription is wrapped by every error about an invalid description.
var ErrDescription = errors.New("invalid plugin description")

// ParseDescription parses and checks the output of `NAME describe`. It ignores unknown
// fields, so that later versions of the SDK can add fields.
func ParseDescription(b []byte) (Description, error) {
	var d Description
	if len(b) > MaxDescription {
		return d, fmt.Errorf("%w: more than %d bytes", ErrDescription, MaxDescription)
	}
	if err := json.Unmarshal(b, &d); err != nil {
		return d, fmt.Errorf("%w: %s", ErrDescription, err)
	}
	return d, d.Check()
}

// Check returns an error if the description is invalid.
func (d Description) Check() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: "+format, append([]any{ErrDescription}, args...)...)
	}
	if d.Schema != SchemaDescription {
		return bad("schema is %q, not %q", d.Schema, SchemaDescription)
	}

	if _, _, ok := ParseFileName(d.FileName()); !ok {
		return bad("kind %q and name %q do not form a valid plugin name", d.Kind, d.Name)
	}
	if d.Version == "" || !isPrintable(d.Version, 64) || strings.ContainsAny(d.Version, " \t") {
		return bad("version %q is empty, too long, or contains spaces or control characters", d.Version)
	}
	if len(d.Protocols) == 0 || len(d.Protocols) > 16 {
		return bad("it lists %d protocols, but it must list 1 to 16", len(d.Protocols))
	}

	for _, p := range d.Protocols {
		if m := protocolPattern().FindStringSubmatch(p); m == nil || Kind(m[1]) != d.Kind {
			return bad("protocol %q is not a protocol for this kind of plugin", p)
		}
	}

	if len(d.Targets) > 64 || len(d.Commands) > 256 {
		return bad("too many targets or commands")
	}

	for _, t := range d.Targets {
		if !isPrintable(t, 64) || t == "" {
			return bad("target %q is empty, too long, or contains control characters", t)
		}
	}

	for _, c := range d.Commands {
		namesProgram := len(c) > 0 && c[0] != "" && !strings.HasSuffix(c[0], "*")
		if !namesProgram || len(c) > 64 {
			return bad("command %q is invalid: it must have 1 to 64 words, and the program name must not be empty or end in *", c)
		}
		for _, a := range c {
			if !isPrintable(a, 1024) {
				return bad("command %q has a word that is too long or contains control characters", c)
			}
		}
	}

	if len(d.Ways) > d.limitIfKind(KindTransport, 16) {
		return bad("it lists %d ways to connect; only a transport can list them, and the limit is 16", len(d.Ways))
	}

	for _, w := range d.Ways {
		if !isPrintable(w, 64) || w == "" {
			return bad("the way to connect %q is empty, too long, or contains control characters", w)
		}
	}

	if len(d.Options) > d.limitIfKind(KindTransport, 32) {
		return bad("it lists %d options; only a transport can list them, and the limit is 32", len(d.Options))
	}

	for key, help := range d.Options {
		if !optionKeyPattern().MatchString(key) || !isPrintable(help, 256) {
			return bad("the option %q needs a key of up to 32 lower-case letters, digits and dashes, and one line of help", key)
		}
	}

	if len(d.Needs) > d.limitIfKind(KindService, 16) {
		return bad("it has %d entries in Needs; only a service manager can list them, and the limit is 16", len(d.Needs))
	}

	for _, n := range d.Needs {
		if !isPrintable(n, 64) || n == "" {
			return bad("the entry %q in Needs is empty, too long, or contains control characters", n)
		}
	}

	if !isPrintable(d.Summary, 256) {
		return bad("summary %q is too long or contains control characters", d.Summary)
	}

	return nil
}

// limitIfKind returns the limit for a list that only plugins of one kind may have: limit for that kind, and otherwise 0.
func (d Description) limitIfKind(kind Kind, limit int) int {
	if d.Kind != kind {
		return 0
	}
	return limit
}

// isPrintable reports whether s is valid UTF-8, has no control characters and is at most `max` bytes long.
func isPrintable(s string, max int) bool {
	return len(s) <= max && utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl)
}

// ActsOn reports whether the plugin supports a system. The arguments are values of
// GOOS and GOARCH.
func (d Description) ActsOn(goos, goarch string) bool {
	return len(d.Targets) == 0 || slices.Contains(d.Targets, goos) || slices.Contains(d.Targets, goos+"/"+goarch)
}

// Allows reports whether a command matches an entry of Commands.
func (d Description) Allows(argv []string) bool {
	return slices.ContainsFunc(d.Commands, func(pattern []string) bool {
		if len(pattern) != len(argv) {
			return false
		}

		for i, p := range pattern {
			if prefix, ok := strings.CutSuffix(p, "*"); ok {
				if !strings.HasPrefix(argv[i], prefix) {
					return false
				}
			} else if p != argv[i] {
				return false
			}
		}

		return true
	})
}

// withKindAndProtocol returns d with Schema, Kind and Protocols filled in.
func (d Description) withKindAndProtocol(kind Kind) Description {
	d.Schema, d.Kind = SchemaDescription, kind
	d.Protocols = []string{kind.Protocol()}
	if d.Targets == nil {
		d.Targets = []string{}
	}
	if d.Commands == nil {
		d.Commands = [][]string{}
	}
	return d
}

// writeJSON writes the description as JSON.
func (d Description) writeJSON(w io.Writer) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(d)
}
