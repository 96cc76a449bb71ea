package sshsetup

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
)

// anyMachineID matches the addresses in the inventory of fleet ls -o ansible.
const anyMachineID = "m_??????????????????????????"

// namesMark separates the settings from the names, which editors list.
const namesMark = "\n# The machines that fleet last saw:\n"

// These find the fields of Settings in the file.
var (
	planeLine    = regexp.MustCompile(`\A# The machines of (https://\S+);`)
	launcherLine = regexp.MustCompile(`(?m)^ *ProxyCommand (.+) ssh-proxy --suffix `)
	includerLine = regexp.MustCompile(`(?m)^# Included by (.+)$`)
)

// Settings holds the contents of a suffix's file.
type Settings struct {
	// Plane is the plane's URL. It is empty if the workstation knew none yet, or if 0.1.0-3948 wrote the file.
	Plane string
	// IncludedBy lists the SSH configurations that the user has added the settings to.
	IncludedBy []string

	launcher   string // the beginning of the ProxyCommand, as ssh reads it
	matchesIDs bool
	names      []string
}

// Exist reports whether the settings were read from a file, or have a launcher.
func (s Settings) Exist() bool { return s.launcher != "" }

// Read returns the zero value if the file is missing.
func (s Setup) Read() (t Settings) {
	text, hosts := s.readParts()
	if match := planeLine.FindStringSubmatch(text); match != nil {
		t.Plane = match[1]
	}
	if match := launcherLine.FindStringSubmatch(text); match != nil {
		t.launcher = match[1]
	}
	for _, match := range includerLine.FindAllStringSubmatch(text, -1) {
		t.IncludedBy = append(t.IncludedBy, match[1])
	}
	for line := range strings.Lines(hosts) {
		t.names = append(t.names, strings.TrimSuffix(strings.TrimPrefix(line, "Host "), "."+s.suffix+"\n"))
	}

	t.matchesIDs = s.suffix == DefaultSuffix || strings.Contains(text, anyMachineID)
	return t
}

// Text returns the stored settings without the names.
func (s Setup) Text() string {
	text, _ := s.readParts()
	return text
}

func (s Setup) readParts() (settings, hosts string) {
	text, _ := os.ReadFile(s.Path())
	settings, hosts, _ = strings.Cut(string(text), namesMark)
	return settings, hosts
}

// TieTo makes the names lead to a plane.
func (s *Settings) TieTo(plane string) {
	if s.Plane != "" && s.Plane != plane {
		s.names = nil
	}
	s.Plane = plane
}

// Write stores the settings.
func (s Setup) Write(t Settings) error {
	if strings.ContainsAny(t.Plane+strings.Join(t.IncludedBy, ""), "\n\r") {
		return fault.Usagef("a line break cannot be part of a file's name or a plane's URL")
	}
	if _, err := s.HostKey(); err != nil {
		return err
	}
	return durable.WriteIfChanged(s.Path(), []byte(s.render(t)+s.renderNames(t.names)), 0o600)
}

// render pins HostName, because %h must be the name that the user typed. SSH libraries do not know %n. AES-GCM costs less CPU
// time than the cipher that ssh prefers.
func (s Setup) render(t Settings) string {
	header := "# The machines of " + cmp.Or(t.Plane, "your first plane") + "; see fleet help ssh-setup."
	for _, config := range t.IncludedBy {
		header += "\n# Included by " + config
	}

	hosts := "*." + s.suffix
	if t.matchesIDs {
		hosts += " " + anyMachineID
	}

	arguments := []string{"ssh-proxy", "--suffix", s.suffix}
	if t.Plane != "" {
		arguments = append(arguments, "--plane", t.Plane)
	}

	return fmt.Sprintf(`%s
Host %s "!*'*"
    HostName %%h
    ProxyCommand %s %s -- '%%h'
    User %s
    HostKeyAlias %s
    UserKnownHostsFile "%s"
    StrictHostKeyChecking yes
    Ciphers aes128-gcm@openssh.com
`, header, hosts, t.launcher, proxyWords(arguments...), AnyAccount, sshconfig.OwnProxyKeyAlias, filepath.Join(s.dir, "known_hosts"))
}

// proxyWords quotes words for a ProxyCommand.
func proxyWords(words ...string) string {
	return strings.ReplaceAll(printable.ShellCommand(words...), "%", "%%")
}

// renderNames skips invalid names.
func (s Setup) renderNames(names []string) string {
	var text strings.Builder
	text.WriteString(namesMark)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if wire.CheckName(name) == nil {
			text.WriteString("Host " + name + "." + s.suffix + "\n")
		}
	}
	return text.String()
}

// Launcher says how ssh starts fleet. It must work in an editor, which has neither the shell's PATH nor its other variables.
type Launcher struct {
	// Programs holds the paths at which to look for fleet, before ssh's own PATH. An upgrade can remove any of them.
	Programs []string
	// Variables holds assignments such as NAME=value.
	Variables []string
}

// SetLauncher writes the script that starts fleet, and makes the settings use it.
func (s Setup) SetLauncher(t *Settings, l Launcher) error {
	if strings.ContainsAny(s.dir, "\"\\\n\r*?[$%") {
		return fault.Usagef("ssh cannot use the special characters in %q", s.dir)
	}

	script := "# ssh runs this file; see fleet help ssh-setup.\n" +
		"unset FLEET_PLANE # a shared connection must not depend on the shell that opened it\n"
	for _, assignment := range l.Variables {
		script += printable.ShellCommand("export", assignment) + "\n"
	}

	programs := append(slices.Clone(l.Programs), "fleet")
	advice := fmt.Sprintf("cannot find fleet; if it has moved, run: fleet ssh-setup --suffix %s --add-to ~/.ssh/config", s.suffix)
	script += fmt.Sprintf(`for program in %s; do
  if command -v "$program" >/dev/null; then exec "$program" "$@"; fi
done
echo %s >&2
exit 255
`, printable.ShellCommand(programs...), printable.ShellCommand(advice))

	path := filepath.Join(s.dir, s.suffix+".sh")
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	t.launcher = proxyWords("/bin/sh", path)
	return durable.WriteIfChanged(path, []byte(script), 0o600)
}
