package machine

import (
	"strings"
	"testing"
)

func TestAddressWithControlCharacterIsRemoved(t *testing.T) { // R18
	for _, s := range []string{"disk of 192.0.2.7 is full", "disk of 192.0.\x002.7 is full", "disk of 192.\u200b0.2.7 is full"} {
		if got := sanitizeText(s, nil); strings.Contains(got, "192.0.2.7") || !strings.HasPrefix(got, "disk of ") {
			t.Errorf("%q became %q", s, got)
		}
	}
	if got := sanitize("a\n"+strings.Repeat("é", 10), 5, nil); got != "a ééé" {
		t.Errorf("got %q", got)
	}
}

func TestReportedTextKeepsOnlyAddressesInOwnURLs(t *testing.T) { // R18
	own := func(url string) bool { return url == "https://192.0.2.1:8443" || url == "https://[2001:db8::1]" }
	for in, want := range map[string]string{
		"https://192.0.2.1:8443": "https://192.0.2.1:8443",
		"https://[2001:db8::1]":  "https://[2001:db8::1]",
		`Get "https://192.0.2.1:8443/v1/check": dial tcp 192.0.2.7:22`: `Get "https://192.0.2.1:8443/v1/check": dial tcp [address]`,
		"192.0.2.7 cannot reach https://192.0.2.1:8443.":               "[address] cannot reach https://192.0.2.1:8443.",
		"https://192.0.2.1:8443/192.0.2.7":                             "https://192.0.2.1:8443/[address]",
		"https://192.0.2.1:84430":                                      "https://[address]",
		"https://192.0.2.7 https://192.0.2.1:8443":                     "https://[address] https://192.0.2.1:8443",
		"https://https://192.0.2.7":                                    "https://https://[address]",
	} {
		if got := sanitizeText(in, own); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
}

func FuzzRedactExcept(f *testing.F) { // R18
	const plane = "https://192.0.2.1:8443"
	f.Add("cannot reach " + plane + "/x: dial tcp")
	f.Fuzz(func(t *testing.T, s string) {
		got := redactAddresses(s+" 198.51.100.7 "+s, func(url string) bool { return url == plane })
		if strings.Contains(got, " 198.51.100.7 ") && !strings.Contains(s, "198.51.100.7") {
			t.Errorf("%q kept the address", s)
		}
	})
}
