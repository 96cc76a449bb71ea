package install

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/textfile"
)

const (
	// maxHosts is the maximum number of hosts in a hosts file.
	maxHosts = 100_000
	// maxHostErrors is the maximum number of errors that fleet reports for a hosts file.
	maxHostErrors = 50
)

// hostList collects the hosts of a file in any format. Its error lists all mistakes, so that a user can correct the
// file in one go, and comes before any host is changed.
type hostList struct {
	baseOptions                        install.Options
	hosts                              []install.Options
	sourceDescription                  string // where the hosts come from, for errors
	parseErrors                        []string
	unusableNames                      []string          // quoted; see nameOptionIfValid
	sourceLineByHost, sourceLineByName map[string]string // where each host and each name was seen
}

func newHostList(base install.Options) *hostList {
	return &hostList{baseOptions: base, sourceDescription: "the hosts file", sourceLineByHost: map[string]string{}, sourceLineByName: map[string]string{}}
}

// addParseError records a mistake. "where" is a place such as "line 3".
func (l *hostList) addParseError(where string, err error) {
	l.parseErrors = append(l.parseErrors, fmt.Sprintf("%s of %s: %s", where, l.sourceDescription, err))
}

// nameOptionIfValid returns the option that names a machine after its entry in a table or an inventory. It returns nil if that
// is not a valid name, and the machine then gets its default name. "address" is the entry's separate address, or "".
func (l *hostList) nameOptionIfValid(host, address string) []string {
	if naming.CheckName(host) == nil {
		return []string{"name=" + host}
	}

	if address != "" && address != host {
		l.unusableNames = append(l.unusableNames, strconv.Quote(host))
	}
	return nil
}

func (l *hostList) warnOfUnusableNames(c *command.Call) {
	if len(l.unusableNames) > 0 {
		c.Notef("warning: ignoring invalid machine names, so these hosts get default names: %s; %s",
			phrase.JoinNamesTruncated(l.unusableNames), wire.ErrName)
	}
}

// exceedsLimits reports whether the list has too many errors or hosts to continue reading.
func (l *hostList) exceedsLimits() bool {
	return len(l.parseErrors) > maxHostErrors || len(l.hosts) > maxHosts
}

// addHostLine adds the hosts of a line: HOST [fingerprint=…] [name=…] [label.k=v]. A range in HOST stands for several hosts. The
// name can have a range of the same length. "own" can have a key file and a jump host for these hosts.
func (l *hostList) addHostLine(where string, words []string, own sshconfig.Flags) {
	hosts, err := expandHostRange(words[0])
	if err != nil {
		l.addParseError(where, err)
		return
	}

	options := slices.Clone(words[1:])
	var names []string
	at := slices.IndexFunc(options, func(w string) bool { return strings.HasPrefix(strings.ToLower(w), "name=") && strings.Contains(w, "[") })
	if at >= 0 {
		if names, err = nameset.Expand(options[at]); err != nil || len(names) != len(hosts) {
			l.addParseError(where, fmt.Errorf("invalid name range %q: must expand to %d names, one per host", options[at], len(hosts)))
			return
		}
	}

	before := len(l.parseErrors)
	for i := 0; i < len(hosts) && len(l.parseErrors) == before; i++ { // the other hosts would repeat the mistakes
		if at >= 0 {
			options[at] = names[i]
		}
		l.addHost(where, hosts[i], options, own)
	}
}

// hostRange matches a range. No IPv6 address in brackets has this form.
var hostRange = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\[(\d+:\d+|[a-z]:[a-z]|\d+([-,]\d+)+)\]`)
})

func expandHostRange(word string) ([]string, error) {
	if !hostRange().MatchString(word) {
		return []string{word}, nil
	}
	hosts, err := nameset.Expand(word)
	if err != nil {
		return nil, fmt.Errorf("cannot expand %q: %w", word, err)
	}
	return hosts, nil
}

func (l *hostList) addHost(where, host string, options []string, own sshconfig.Flags) {
	o := l.baseOptions
	o.Host = host
	o.Labels = maps.Clone(l.baseOptions.Labels)
	o.SSHFlags.ProxyJump = cmp.Or(o.SSHFlags.ProxyJump, own.ProxyJump)
	if own.IdentityFiles != nil {
		o.SSHFlags.IdentityFiles = own.IdentityFiles
		o.SSHFlags = o.SSHFlags.WithAbsolutePaths()
	}

	if err := checkHost(host); err != nil {
		l.addParseError(where, err)
	} else if first := l.sourceLineByHost[hostAndJumpName(o)]; first != "" {
		l.addParseError(where, fmt.Errorf("%s is a duplicate of %s", host, first))
	}

	given := map[string]bool{}
	for _, w := range options {
		key, _, _ := strings.Cut(w, "=")
		if err := setHostOption(&o, w); err != nil {
			l.addParseError(where, err)
		} else if given[key] && !strings.EqualFold(key, "fingerprint") {
			l.addParseError(where, fmt.Errorf("%s is given twice", key))
		}
		given[key] = true
	}

	if err := checkNameAndLabels(o.MachineName, o.Labels); err != nil {
		l.addParseError(where, err)
	}
	if first := l.sourceLineByName[o.MachineName]; o.MachineName != "" && first != "" {
		l.addParseError(where, fmt.Errorf("%s already uses the name %s", first, o.MachineName))
	}

	l.sourceLineByHost[hostAndJumpName(o)] = where
	l.sourceLineByName[o.MachineName] = where
	l.hosts = append(l.hosts, o)
}

// hostAndJumpName tells apart hosts that have the same private address behind different jump hosts.
func hostAndJumpName(o install.Options) string {
	if o.SSHFlags.ProxyJump == "" {
		return o.Host
	}
	return o.Host + " via " + o.SSHFlags.ProxyJump
}

func (l *hostList) hostsOrError() ([]install.Options, error) {
	if len(l.parseErrors) > maxHostErrors {
		l.parseErrors = append(l.parseErrors[:maxHostErrors], "the file has more errors")
	}

	switch {
	case len(l.hosts) > maxHosts:
		return nil, fault.Usagef("more than %d hosts", maxHosts)
	case len(l.parseErrors) > 0:
		return nil, fault.Usagef("%s", strings.Join(l.parseErrors, "\n"))
	case len(l.hosts) == 0:
		return nil, fault.Usagef("the hosts file contains no hosts")
	}

	return l.hosts, nil
}

// parseHosts parses fleet's own format, with one host on each line.
func parseHosts(r io.Reader, base install.Options) ([]install.Options, error) {
	list := newHostList(base)
	s := bufio.NewScanner(textfile.NewReader(r))
	n := 1
	for ; !list.exceedsLimits() && s.Scan(); n++ {
		where := fmt.Sprintf("line %d", n)
		words, err := splitHostLine(s.Text())
		if err != nil {
			list.addParseError(where, err)
		}
		if len(words) > 0 {
			list.addHostLine(where, words, sshconfig.Flags{})
		}
	}

	switch err := s.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		list.parseErrors = append(list.parseErrors, fmt.Sprintf("line %d of the hosts file is longer than %d bytes", n, bufio.MaxScanTokenSize))
	case errors.Is(err, textfile.ErrEncoding):
		return nil, fault.Usagef("cannot read the hosts file: %s", err)
	case err != nil:
		return nil, fmt.Errorf("cannot read the hosts file: %w", err)
	}

	return list.hostsOrError()
}

// networkPattern matches the ways in which users write several addresses: with a prefix length, a netmask, a dash or a wildcard.
var networkPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(^|@)\[?([0-9a-fA-F]*[.:][0-9a-fA-F.:]*/[\d.]+|(\d+\.){3}(\d+-[\d.]+|[xX])|[^@]*\*[^@]*)\]?(:\d+)?$`)
})

// nonHostWords lists, in lower case, words that appear in a spreadsheet's host column but are not hosts.
var nonHostWords = []string{"total", "totals", "subtotal", "sum", "count", "summe", "gesamt", "ergebnis", "totale", "totaal", "n/a", "tbd", "?"}

// checkHost validates the first word of a line. It rejects invalid SSH destinations and syntax from other
// inventory formats.
func checkHost(word string) error {
	d, err := sshconfig.ParseDestination(word)
	switch {
	case networkPattern().MatchString(word):
		return fmt.Errorf("%q describes several hosts: list them, or write a range such as 192.0.2.[1-6]", word)
	case slices.Contains(nonHostWords, strings.TrimSuffix(strings.ToLower(word), ":")):
		return fmt.Errorf("%q looks like a spreadsheet total or placeholder: remove the row, or write ssh://%[1]s if it is a host", word)
	case err != nil:
		return err
	case strings.ContainsFunc(word, func(c rune) bool { return !unicode.IsPrint(c) }):
		return fmt.Errorf("%q contains an invisible character", word)
	case strings.ContainsAny(d.Host, ",="):
		return fmt.Errorf("%q is not a host: start the line with the host, and separate the options with spaces", word)
	case word == "["+d.Host+"]":
		if _, err := netip.ParseAddr(d.Host); err != nil {
			return fmt.Errorf("%q is not a host: a hosts file cannot have [group] sections; to group hosts, add label.KEY=VALUE to their lines", word)
		}
	}

	return nil
}

// splitHostLine splits a line at white space, and strips quotes and any trailing comment. Backslashes are kept,
// because they appear in names such as DOMAIN\name@host.
func splitHostLine(line string) (words []string, err error) {
	var word strings.Builder
	var quote, last rune
	for _, c := range line + " " {
		mayOpenQuote := word.Len() == 0 || last == '='
		isQuote := c == '"' || c == '\''
		switch {
		case c == 0 || c == unicode.ReplacementChar:
			return nil, textfile.ErrEncoding
		case c == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(c)
		case isQuote && mayOpenQuote:
			quote = c
		case c == '#' && word.Len() == 0:
			return words, nil
		case !unicode.IsSpace(c):
			word.WriteRune(c)
		case word.Len() > 0:
			words = append(words, word.String())
			word.Reset()
		}

		last = c
	}

	if quote != 0 {
		return nil, fmt.Errorf("the closing %c is missing", quote)
	}

	return words, nil
}

// setHostOption applies one KEY=VALUE option from the hosts file. Option names are case-insensitive. Values
// and label keys are case-sensitive.
func setHostOption(o *install.Options, word string) error {
	k, v, ok := strings.Cut(word, "=")
	kind, label, _ := strings.Cut(k, ".")
	switch {
	case ok && strings.EqualFold(k, "fingerprint"):
		o.HostKeyConfirmation.Fingerprints = append(slices.Clip(o.HostKeyConfirmation.Fingerprints), hostkey.FingerprintArg{Value: v})
		return hostkey.CheckFingerprintSyntax(v)
	case ok && strings.EqualFold(k, "name"):
		if err := wire.CheckName(v); err != nil {
			return fmt.Errorf("invalid name %q: %w", v, err)
		}
		o.MachineName = v
	case ok && (strings.EqualFold(k, "sudo") || strings.EqualFold(k, "become")):
		var err error
		o.Sudo, err = parseYesNo(k, v)
		return err
	case ok && strings.EqualFold(kind, "label") && label != "":
		if err := naming.CheckLabelSyntax(label, v); err != nil {
			return err
		}
		o.Labels[label] = v
	default:
		return fmt.Errorf("invalid option %q: use fingerprint=SHA256:…, name=NAME, sudo=yes or label.KEY=VALUE", word)
	}

	return nil
}

// parseYesNo reads a truth value as Ansible and spreadsheets write it.
func parseYesNo(name, value string) (bool, error) {
	switch strings.ToLower(value) {
	case "yes", "y", "true", "on", "1":
		return true, nil
	case "no", "n", "false", "off", "0":
		return false, nil
	}
	return false, fmt.Errorf("%s must be yes or no", name) // the value may be a password
}

// maxHostsFile limits a hosts file, and the output of ansible-inventory, in bytes.
const maxHostsFile = 64 << 20

// readHosts parses the --hosts file, in the format that its content shows. Without a file, the arguments are the hosts.
func readHosts(ctx context.Context, c *command.Call, o install.Options, file string) ([]install.Options, error) {
	if file == "" {
		list := newHostList(o)
		list.sourceDescription = "the command line"
		for i, host := range c.Args {
			list.addHostLine(fmt.Sprintf("host %d", i+1), []string{host}, sshconfig.Flags{})
		}
		return list.hostsOrError()
	}

	if info, err := os.Stat(file); err == nil && info.IsDir() {
		return readInventory(ctx, c, o, file)
	}

	in := c.InterruptibleStdin()
	if file != "-" {
		f, err := textfile.OpenInterruptible(file)
		if err != nil {
			return nil, fmt.Errorf("cannot read the hosts file: %w", err)
		}
		defer f.Close()
		in = f
	}

	saved, err := io.ReadAll(io.LimitReader(in, maxHostsFile+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read the hosts file: %w", err)
	}
	if len(saved) > maxHostsFile {
		return nil, fault.Usagef("the hosts file is longer than %d bytes", maxHostsFile)
	}

	text := textfile.Decode(saved)
	switch {
	case file != "-" && isProgram(file, saved):
		return nil, fault.Usagef("the hosts file is a program, and fleet does not run it").
			WithHint("%s", c.RerunCommand(command.WithShellPrefix(command.Quote("ansible-inventory", "-i", file, "--list")+" |"),
				command.WithFlagValue("hosts", "-")))
	case isStaticJSONInventory(text):
		return readInventory(ctx, c, o, file)
	case bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")):
		return parseInventory(c, o, text, ansibleDefaults{})
	case isHostsCSV(file, text):
		return parseHostsCSV(c, o, text)
	case isAnsibleInventory(text):
		return readInventory(ctx, c, o, file)
	}

	return parseHosts(bytes.NewReader(saved), o)
}

// isProgram reports whether a hosts file is an executable. It checks the content as well as the mode, because some file
// systems mark every file as executable.
func isProgram(file string, content []byte) bool {
	info, err := os.Stat(file)
	isExecutable := err == nil && info.Mode()&0o111 != 0
	hasMagic := bytes.HasPrefix(content, []byte("#!")) || bytes.HasPrefix(content, []byte("\x7fELF"))
	return isExecutable && hasMagic
}
