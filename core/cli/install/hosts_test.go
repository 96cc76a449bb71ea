package install

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/saved"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
)

const aFingerprint = "SHA256:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU"

func TestParseHosts(t *testing.T) {
	base := install.Options{Labels: map[string]string{"env": "prod"}, HostKeyConfirmation: ssh.HostKeyOptions{Fingerprints: make([]hostkey.FingerprintArg, 0, 4)}}
	got, err := parseHosts(strings.NewReader("# ours\n\nbox label.env=test label.rack=7\r\ndana@[::1]:2222  name=six fingerprint="+aFingerprint+"\n"), base)
	if err != nil || len(got) != 2 {
		t.Fatalf("parseHosts: got %v, error %v; want 2 entries and no error", got, err)
	}
	if got[0].Host != "box" || !maps.Equal(got[0].Labels, map[string]string{"env": "test", "rack": "7"}) || len(got[0].HostKeyConfirmation.Fingerprints) != 0 {
		t.Errorf("parseHosts: got %+v, want box with two labels and no fingerprint", got[0])
	}
	if got[1].MachineName != "six" || !slices.Equal(got[1].HostKeyConfirmation.Fingerprints, []hostkey.FingerprintArg{{Value: aFingerprint}}) || got[1].Labels["env"] != "prod" {
		t.Errorf("parseHosts: got %+v, want six with its fingerprint and env=prod", got[1])
	}

	for text, words := range map[string]string{
		"":                                  "contains no host",
		"# none\n":                          "contains no host",
		"a\na\n":                            "line 2 of the hosts file: a is a duplicate",
		"a\n\nb nam=x\n":                    `line 3 of the hosts file: invalid option "nam=x"`,
		"dana@a,box,prod\n":                 "is not a host",
		"[web]\n":                           "cannot have [group] sections",
		"\u200bdana@a\n":                    "invisible character",
		"a label.k=1 label.k=2\n":           "label.k is given twice",
		"a name=a/b\n":                      "line 1 of the hosts file",
		"a fingerprint=MD5:x\n":             "line 1 of the hosts file",
		"a\n" + strings.Repeat("b", 70_000): "line 2 of the hosts file is longer than",
	} {
		got, err := parseHosts(strings.NewReader(text), base)
		if err == nil || !strings.Contains(err.Error(), words) || fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf("%.20q: parseHosts: got %v, error %v; want an error containing %q and exit fault.Usage", text, got, err, words)
		}
	}
}

// FuzzHosts checks that accepted lines have different destinations, and valid names and labels. A
// line must not change the options of other lines.
func FuzzHosts(f *testing.F) {
	for _, s := range []string{"box", "a\nb name=x label.k=v\n", "a fingerprint=" + aFingerprint,
		"ssh://dana@x:22 label.=", "-oProxyCommand=x", "a\x00b", "a\xff name=\xff", "a label.k=v label.k=w"} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, text string) {
		base := install.Options{Labels: map[string]string{"env": "prod"}, HostKeyConfirmation: ssh.HostKeyOptions{Fingerprints: make([]hostkey.FingerprintArg, 1, 8)}}
		got, err := parseHosts(strings.NewReader(text), base)
		if !maps.Equal(base.Labels, map[string]string{"env": "prod"}) {
			t.Fatalf("the labels of all became %v", base.Labels)
		}
		if err != nil {
			if fault.Of(err).ExitStatus != fault.Usage {
				t.Fatalf("got %v, want exit fault.Usage", err)
			}
			return
		}

		seen := map[string]bool{}
		for _, o := range got {
			if _, err := sshconfig.ParseDestination(o.Host); err != nil || seen[o.Host] {
				t.Fatalf("%q: ParseDestination: got %v, want a valid host that appears once", o.Host, err)
			}

			seen[o.Host] = true
			if o.MachineName != "" && wire.CheckName(o.MachineName) != nil {
				t.Fatalf("name %q", o.MachineName)
			}

			for k, v := range o.Labels {
				if wire.CheckName(k) != nil || wire.CheckLabelValue(v) != nil {
					t.Fatalf("label %q=%q", k, v)
				}
			}

			said := strings.Count(text, "=")
			if len(o.HostKeyConfirmation.Fingerprints) < 1 || len(o.HostKeyConfirmation.Fingerprints) > 1+said {
				t.Fatalf("fingerprints: got %q, want at least one, and none beyond those given", o.HostKeyConfirmation.Fingerprints)
			}
		}
	})
}

func TestHostsFileAsPeopleSaveIt(t *testing.T) {
	for name, form := range saved.Forms("a\tName=\"web\" Label.Rack='7' # Dana's\n\"b\"\n") {
		got, err := parseHosts(strings.NewReader(form), install.Options{Labels: map[string]string{}})
		if err != nil || len(got) != 2 || got[0].Host != "a" || got[0].MachineName != "web" || got[0].Labels["Rack"] != "7" || got[1].Host != "b" {
			t.Errorf("%s: parseHosts: got %+v, error %v; want host a named web with Rack=7, then host b", name, got, err)
		}
	}
}

func TestHostsFileListsAllErrors(t *testing.T) {
	_, err := parseHosts(strings.NewReader("a name=x\nb name=x label.k=\"1 2\"\nc name='y\ncaf\xe9\n"+strings.Repeat("a\n", 99)), install.Options{})
	for _, want := range []string{"line 2 of the hosts file: line 1 already uses the name x", `line 2 of the hosts file: invalid label "k=1 2"`,
		"line 3 of the hosts file: the closing ' is missing", "line 4 of the hosts file: the text is neither", "has more errors"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is missing in: %v", want, err)
		}
	}
}

func TestHostsFileRefusesNetworksAndSums(t *testing.T) {
	for word, isHost := range map[string]bool{
		"192.0.2.0/29": false, "dana@192.0.2.0/255.255.255.0:22": false, "2001:db8::/64": false, "192.0.2.1-6": false,
		"192.0.2.1-192.0.2.6": false, "192.0.2.*": false, "192.0.2.x": false, "web*": false, "Total": false, "Summe:": false, "N/A": false,
		"192.0.2.[1-6]": true, "ssh://Total": true, "dana@total": true, "total.example.org": true, "web-1-6": true, "[2001:db8::1]:22": true,
	} {
		if _, err := parseHosts(strings.NewReader(word), install.Options{}); (err == nil) != isHost {
			t.Errorf("%s: parseHosts: got %v, want an error unless the line is a host", word, err)
		}
	}
}
