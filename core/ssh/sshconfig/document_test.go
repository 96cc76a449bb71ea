package sshconfig

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

// recorded is the output of OpenSSH 9.2 for one destination, with its defaults.
func recorded(t *testing.T) *Config {
	t.Helper()
	b, err := os.ReadFile("testdata/dump-9.2.txt")
	if err != nil {
		t.Fatal(err)
	}

	said, plain, ok := strings.Cut(string(b), "\n\n")
	if !ok {
		t.Fatal("the recorded output has no part with the defaults")
	}

	c, err := configFromResult("box", &queryResult{dump: parseDump(said), defaults: parseDefaults(plain), originText: "recorded"}, func(k string) (string, bool) {
		v, set := map[string]string{"SSH_AUTH_SOCK": "/run/user/1000/agent", "KEYS": "/media/keys"}[k]
		return v, set
	})
	if err != nil {
		t.Fatal(err)
	}

	return c
}

func TestDocumentAndFieldsMatchGoldenFiles(t *testing.T) {
	c := recorded(t)
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(c.AsJSONObject()); err != nil {
		t.Fatal(err)
	}

	golden.Text(t, "document", b.String())
	b.Reset()
	for _, l := range c.ExpandedLines() {
		b.WriteString(l.Keyword + " " + l.Value + "\n")
	}

	golden.Text(t, "fields", b.String())
	b.Reset()
	for _, l := range c.IgnoredOptions() {
		b.WriteString(l.Keyword + " " + l.Value + "\n")
	}
	golden.Text(t, "not-honoured", b.String())
}

// The JSON type of a keyword's value is the same for one value and for several.
func TestDocumentTypesAreStable(t *testing.T) {
	one := &Config{dump: parseDump("identityfile /a\nsendenv A\nuser u\nuserknownhostsfile /a\nnewkeyword x\n")}
	two := &Config{dump: parseDump("identityfile /a\nidentityfile /b\nsendenv A\nsendenv B\nuser u\nuserknownhostsfile /a /b\nnewkeyword x\nnewkeyword y\n")}
	for k, v := range one.AsJSONObject() {
		_, list := v.([]string)
		if _, lists := two.AsJSONObject()[k].([]string); list != lists {
			t.Errorf("%s: one value is a list: %v, two values are a list: %v; want the same", k, list, lists)
		}
	}
	if got := two.AsJSONObject()["newkeyword"]; got != "x\ny" {
		t.Errorf("the values of an unknown keyword are not joined: %q", got)
	}
}

func TestConfigFieldsHaveValuesOfSSH(t *testing.T) {
	c := recorded(t)
	for what, got := range map[string]bool{
		"HostName":                 c.HostName == "h.example",
		"User":                     c.User == "deploy",
		"Port":                     c.Port == 2001,
		"IdentityFiles":            strings.Join(c.IdentityFiles, " ") == "/home/me/.ssh/deploy@h.example /media/keys/two",
		"IdentityFileSet":          c.IdentityFileSet,
		"CertificateFiles":         strings.Join(c.CertificateFiles, " ") == "/home/me/.ssh/box-cert.pub",
		"IdentitiesOnly":           c.IdentitiesOnly,
		"IdentityAgent":            c.IdentityAgent == "/run/user/1000/agent" && c.IdentityAgentSet,
		"PreferredAuthentications": strings.Join(c.PreferredAuthentications, " ") == "publickey keyboard-interactive",
		"PubkeyAcceptedAlgorithms": strings.Join(c.PubkeyAcceptedAlgorithms, " ") == "ssh-ed25519",
		"RequiredRSASize":          c.RequiredRSASize == 3072,
		"HostKeyAlias":             c.HostKeyAlias == "name",
		"HostKeyAlgorithms":        strings.Join(c.HostKeyAlgorithms, " ") == "ssh-ed25519 rsa-sha2-512",
		"CASignatureAlgorithms":    strings.Join(c.CASignatureAlgorithms, " ") == "ssh-ed25519",
		"UserKnownHostsFiles":      strings.Join(c.UserKnownHostsFiles, "|") == "/home/me/.ssh/kh|/my hosts/two",
		"GlobalKnownHostsFiles":    strings.Join(c.GlobalKnownHostsFiles, "|") == "/home/me/global",
		"KnownHosts":               len(c.KnownHostsFiles()) == 3,
		"ProxyCommand":             c.ProxyCommand == "relay h.example 2001 100%",
		"ProxyJump":                c.ProxyJump == "",
		"ProxyFD":                  c.ProxyPassesFD,
		"AddressFamily":            c.AddressFamily == "inet6",
		"BindAddress":              c.BindAddress == "2001:db8::2",
		"BindInterface":            c.BindInterface == "eth7",
		"TCPKeepAlive":             !c.TCPKeepAlive,
		"KexAlgorithms":            strings.Join(c.KexAlgorithms, " ") == "curve25519-sha256",
		"Ciphers":                  strings.Join(c.Ciphers, " ") == "aes256-ctr",
		"MACs":                     strings.Join(c.MACs, " ") == "hmac-sha2-256",
		"RekeyLimit":               c.RekeyLimit == 1<<30,
		"ConnectTimeout":           c.ConnectTimeout.Seconds() == 9,
		"ServerAliveInterval":      c.ServerAliveInterval.Seconds() == 15,
		"ServerAliveCountMax":      c.ServerAliveCountMax == 4,
		"NoPubkeyAuthentication":   !c.NoPubkeyAuthentication,
	} {
		if !got {
			t.Errorf("%s: got %+v, want true", what, c)
		}
	}
}

// A list that nobody configured is nil.
func TestDefaultsLeaveListsNil(t *testing.T) {
	needSSH(t)
	c, err := Resolver{Getenv: os.Getenv}.Resolve(t.Context(), "box", Flags{ConfigFile: "/dev/null"})
	if err != nil {
		t.Fatal(err)
	}
	if c.IdentityFileSet || c.IdentityAgentSet || c.KexAlgorithms != nil || c.Ciphers != nil || c.MACs != nil || c.HostKeyAlgorithms != nil ||
		c.PubkeyAcceptedAlgorithms != nil || c.CASignatureAlgorithms != nil || c.PreferredAuthentications != nil || len(c.IgnoredOptions()) != 0 {
		t.Errorf("%+v, %v", c, c.IgnoredOptions())
	}
}

func TestTimeOfRekeyLimitIsListedAsIgnored(t *testing.T) {
	for value, want := range map[string]int{"1024 0": 0, "1024 3600": 1} {
		c := &Config{dump: parseDump("rekeylimit " + value + "\n")}
		if got := c.IgnoredOptions(); len(got) != want {
			t.Errorf("%s: IgnoredOptions: got %v, want len(got) = %v", value, got, want)
		}
	}
}
