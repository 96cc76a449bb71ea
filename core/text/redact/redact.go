// Package redact keeps network addresses out of what the plane stores and logs
// (R18). It recognizes text that looks like an address, for example in a host name
// from a provider, in the details of a blocker, or in a log line of net/http. It
// must not know what the text is for.
package redact

import (
	"io"
	"net/netip"
	"strings"
)

// Placeholder is the text that replaces an address.
const Placeholder = "[address]"

// Addresses replaces every IPv4, IPv6 and hardware address in s by Placeholder, together
// with its port or zone.
func Addresses(s string) string {
	if !mayContainAddress(s) {
		return s
	}

	var b strings.Builder
	b.Grow(len(s))
	for i := 0; i < len(s); {
		if !isAddressTokenByte(s[i]) {
			b.WriteByte(s[i])
			i++
			continue
		}
		j := i
		for j < len(s) && isAddressTokenByte(s[j]) {
			j++
		}
		b.WriteString(scrubToken(s[i:j]))
		i = j
	}

	return b.String()
}

// mayContainAddress reports whether s could contain an address. It quickly excludes most text, because an
// address contains several dots, colons, dashes or underscores.
func mayContainAddress(s string) bool {
	return strings.Count(s, ".") >= 3 || strings.Count(s, ":") >= 2 || strings.Count(s, "-") >= 3 || strings.Count(s, "_") >= 3
}

// isAddressTokenByte reports whether c can be part of an address, a port or a zone.
func isAddressTokenByte(c byte) bool {
	letter := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')
	digit := c >= '0' && c <= '9'
	separator := c == '.' || c == ':' || c == '%'
	inName := letter || digit || c == '-' || c == '_'
	return inName || separator
}

func scrubToken(t string) string {
	if isAddress(t) {
		return Placeholder
	}

	// Keep the punctuation of a sentence, as in "refused by 192.0.2.1:".
	if core := strings.Trim(t, ".:-_%"); core != t && isAddress(core) {
		i := strings.Index(t, core)
		return t[:i] + Placeholder + t[i+len(core):]
	}

	if hasIPv4Quad(t) || containsIPv6OrMAC(t) {
		return Placeholder
	}

	return t
}

// maxAddressLen is the length of the longest IPv6 address, in bytes.
const maxAddressLen = 45

// containsIPv6OrMAC reports whether an IPv6 or hardware address is a part of t, as in addr:2001:db8::7 or
// mac-52:54:00:12:34:56. The part lies between punctuation marks and has a digit, so std::add is not an address.
func containsIPv6OrMAC(t string) bool {
	if strings.Count(t, ":") < 2 && strings.Count(t, "-") < 5 {
		return false
	}

	for start := range len(t) {
		isInsideWord := start > 0 && !isAddressSeparator(t[start-1])
		if !isHexDigit(t[start]) || isInsideWord {
			continue
		}
		for end := start + 1; end <= min(len(t), start+maxAddressLen); end++ {
			part := t[start:end]
			endsWord := end == len(t) || isAddressSeparator(t[end])
			if endsWord && strings.ContainsAny(part, "0123456789") && isAddress(part) {
				return true
			}
		}
	}

	return false
}

func isAddressSeparator(c byte) bool { return strings.IndexByte(".:-_%", c) >= 0 }

// isAddress reports whether t as a whole is an address.
func isAddress(t string) bool {
	t, _, _ = strings.Cut(t, "%")
	if _, err := netip.ParseAddr(t); err == nil {
		return true
	}
	if _, err := netip.ParseAddrPort(t); err == nil {
		return true
	}
	return isMACAddress(t)
}

// isMACAddress reports whether t is six or more pairs of hexadecimal digits.
func isMACAddress(t string) bool {
	if len(t) < 17 || len(t)%3 != 2 || (t[2] != ':' && t[2] != '-') {
		return false
	}

	for i := 0; i < len(t); i++ {
		if i%3 == 2 {
			if t[i] != t[2] {
				return false
			}
		} else if !isHexDigit(t[i]) {
			return false
		}
	}

	return true
}

func isHexDigit(c byte) bool {
	letter := (c >= 'a' && c <= 'f') || (c >= 'A' && c <= 'F')
	digit := c >= '0' && c <= '9'
	return letter || digit
}

// hasIPv4Quad reports whether t contains four numbers from 0 to 255 with the same separator between
// them, as in ip-192-0-2-17 or 17.2.0.192.example. A longer run of numbers also matches, because any
// four of them could be an address.
func hasIPv4Quad(t string) bool {
	var run int
	var sep byte
	for i := 0; i < len(t); {
		if t[i] < '0' || t[i] > '9' {
			if c := t[i]; c != '.' && c != '-' && c != '_' {
				run = 0
			}
			i++
			continue
		}

		j, n := i, 0
		for j < len(t) && t[j] >= '0' && t[j] <= '9' {
			if n <= 255 {
				n = n*10 + int(t[j]-'0')
			}
			j++
		}

		switch {
		case n > 255 || j-i > 3:
			run = 0
		case run > 0 && t[i-1] == sep:
			run++
		default:
			run = 1
		}

		if run == 4 {
			return true
		}

		sep = 0
		if j < len(t) {
			sep = t[j]
		}
		i = j
	}

	return false
}

// LooksLikeAddress reports whether a name contains an address, or is an address
// with other separators.
func LooksLikeAddress(name string) bool {
	if Addresses(name) != name || hasIPv4Quad(name) {
		return true
	}
	plain := strings.NewReplacer("-", ":", "_", ":").Replace(name)
	plain = strings.TrimSuffix(plain, ".ipv6:literal.net")
	if a, err := netip.ParseAddr(plain); err == nil && a.Is6() {
		return true
	}
	return false
}

// Writer redacts network addresses from each line before writing it to W. It wraps net/http's error log, which
// includes client addresses.
type Writer struct{ W io.Writer }

func (w Writer) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.W, Addresses(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
