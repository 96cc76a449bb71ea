package host

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

const (
	// maxHosts is the maximum number of hosts in a hosts file.
	maxHosts = 100_000
	// maxHostErrors is the maximum number of errors that fleet reports for a hosts file.
	maxHostErrors = 50
)

// parseHosts parses lines of the form HOST [fingerprint=…] [name=…] [label.k=v] [# comment]. Its
// error lists all mistakes, so that a person can correct the file in one go.
func parseHosts(r io.Reader, base install.Options) ([]install.Options, error) {
	var out []install.Options
	var mistakes []string
	hosts, names := map[string]int{}, map[string]int{} // line number at which each host and name was seen
	s := bufio.NewScanner(textfile.NewReader(r))
	n := 1
	bad := func(err error) {
		mistakes = append(mistakes, fmt.Sprintf("line %d of the hosts file: %s", n, err))
	}
	for ; len(mistakes) <= maxHostErrors && s.Scan(); n++ {
		words, err := hostWords(s.Text())
		if err != nil {
			bad(err)
		}
		if len(words) == 0 {
			continue
		}
		o := base
		o.Host, o.Labels = words[0], maps.Clone(base.Labels)
		if err := checkHost(o.Host); err != nil {
			bad(err)
		} else if hosts[o.Host] > 0 {
			bad(fmt.Errorf("%s is a duplicate of line %d", o.Host, hosts[o.Host]))
		}
		given := map[string]bool{}
		for _, w := range words[1:] {
			key, _, _ := strings.Cut(w, "=")
			if err := setHostOption(&o, w); err != nil {
				bad(err)
			} else if given[key] && !strings.EqualFold(key, "fingerprint") {
				bad(fmt.Errorf("%s is given twice", key))
			}
			given[key] = true
		}
		if o.Name != "" && names[o.Name] > 0 {
			bad(fmt.Errorf("line %d already uses the name %s", names[o.Name], o.Name))
		}
		hosts[o.Host], names[o.Name] = n, n
		if out = append(out, o); len(out) > maxHosts {
			return nil, fault.Usagef("more than %d hosts", maxHosts)
		}
	}
	if err := s.Err(); errors.Is(err, bufio.ErrTooLong) {
		mistakes = append(mistakes, fmt.Sprintf("line %d of the hosts file is longer than %d bytes", n, bufio.MaxScanTokenSize))
	} else if errors.Is(err, textfile.ErrEncoding) {
		return nil, fault.Usagef("cannot read the hosts file: %s", err)
	} else if err != nil {
		return nil, fmt.Errorf("cannot read the hosts file: %w", err)
	}
	if len(mistakes) > maxHostErrors {
		mistakes = append(mistakes[:maxHostErrors], "the file has more errors")
	}
	if len(mistakes) > 0 {
		return nil, fault.Usagef("%s", strings.Join(mistakes, "\n"))
	}
	if len(out) == 0 {
		return nil, fault.Usagef("the hosts file contains no host")
	}
	return out, nil
}

// checkHost validates the first word of a line. It rejects invalid SSH destinations and syntax from other
// inventory formats.
func checkHost(word string) error {
	d, err := sshconfig.ParseDestination(word)
	switch {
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

// hostWords splits a line at white space, and strips quotes and any trailing comment. Backslashes are kept,
// because they appear in names such as DOMAIN\name@host.
func hostWords(line string) (words []string, err error) {
	var word strings.Builder
	var quote, last rune
	for _, c := range line + " " {
		switch {
		case c == 0 || c == unicode.ReplacementChar:
			return nil, textfile.ErrEncoding
		case c == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(c)
		case (c == '"' || c == '\'') && (word.Len() == 0 || last == '='):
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
		o.Confirm.Fingerprints = append(slices.Clip(o.Confirm.Fingerprints), hostkey.Fingerprint{Value: v})
		return hostkey.CheckFingerprint(v)
	case ok && strings.EqualFold(k, "name"):
		if err := wire.CheckName(v); err != nil {
			return fmt.Errorf("invalid name %q: %w", v, err)
		}
		o.Name = v
	case ok && strings.EqualFold(kind, "label") && label != "":
		if err := cmp.Or(wire.CheckName(label), wire.CheckLabelValue(v)); err != nil {
			return fmt.Errorf("invalid label %q: %w", label+"="+v, err)
		}
		o.Labels[label] = v
	default:
		return fmt.Errorf("invalid option %q: use fingerprint=SHA256:…, name=NAME or label.KEY=VALUE", word)
	}
	return nil
}

// readHosts parses the --hosts file.
func readHosts(c *command.Call, o install.Options, file string) ([]install.Options, error) {
	if file == "-" {
		return parseHosts(c.Input(), o)
	}
	f, err := textfile.Open(file)
	if err != nil {
		return nil, fmt.Errorf("cannot read the hosts file: %w", err)
	}
	defer f.Close()
	return parseHosts(f, o)
}
