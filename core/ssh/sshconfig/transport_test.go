package sshconfig

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func chainWithRules(t *testing.T, dest string, f Flags) (*Chain, error) {
	t.Helper()
	needSSH(t)
	f.ConfigFile = filepath.Join(t.TempDir(), "config")

	config := "Host press\n  HostName press.plant.example\nHost inner\n  ProxyJump gate.plant.example\n"
	if err := os.WriteFile(f.ConfigFile, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}

	rules := []TransportRule{
		{Hosts: []string{"office.plant.example"}, Transport: Transport{Name: "direct"}},
		{
			Hosts:     []string{"*.PLANT.example", "!lab?.plant.example"},
			Transport: Transport{Name: "socks5", Options: map[string]string{"proxy": "a:1", "user": "u"}},
		},
		{Hosts: []string{"press", "kiosk-*"}, Transport: Transport{Name: "acme"}},
	}

	r := Resolver{Getenv: func(string) string { return "" }, TransportRules: func() ([]TransportRule, error) { return rules, nil }}
	return r.ResolveChain(t.Context(), dest, f)
}

func TestChainChoosesTransport(t *testing.T) {
	for name, c := range map[string]struct {
		dest  string
		flags Flags
		want  string
	}{
		"no rule":                {"box", Flags{}, "direct"},
		"alias":                  {"me@kiosk-1:2222", Flags{}, "acme"},
		"first rule by HostName": {"press", Flags{}, "socks5 proxy=a:1 user=u"},
		"excluded":               {"lab1.plant.example", Flags{}, "direct"},
		"exempted":               {"office.plant.example", Flags{}, "direct"},
		"rule of the jump host":  {"inner", Flags{}, "socks5 proxy=a:1 user=u"},
		"flags":                  {"box", Flags{Transport: "acme", TransportOptions: []string{"k=old", "k=a=b,c"}}, "acme k=a=b,c"},
		"option over a rule":     {"press", Flags{TransportOptions: []string{"proxy=b:2"}}, "socks5 proxy=b:2 user=u"},
		"another transport":      {"press", Flags{Transport: "acme"}, "acme"},
		"own transport":          {"inner", Flags{Transport: "proxyjump"}, "proxyjump"},
	} {
		t.Run(name, func(t *testing.T) {
			chain, err := chainWithRules(t, c.dest, c.flags)
			if err != nil {
				t.Fatal(err)
			}
			words := []string{chain.TransportName()}
			if chosen := chain.FirstHop().Transport; chosen != nil {
				words = append(words, chosen.OptionPairs()...)
			}
			if got := strings.Join(words, " "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestMalformedTransportFlagsAreRefused(t *testing.T) {
	for want, flags := range map[string]Flags{
		"needs --transport":            {TransportOptions: []string{"k=v"}},
		"invalid transport name":       {Transport: "../x"},
		"takes KEY=VALUE":              {Transport: "acme", TransportOptions: []string{"k"}},
		"invalid transport option key": {Transport: "acme", TransportOptions: []string{"a b=v"}},
		"control characters":           {Transport: "acme", TransportOptions: []string{"k=\x1b[2J"}},
	} {
		if _, err := chainWithRules(t, "box", flags); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", flags, err, want)
		}
	}
}

func FuzzTransportOptionsSurviveLink(f *testing.F) {
	for _, seed := range []string{"proxy=a:1", "k=", "=", "k=a=b", "k", "k=\n"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, pair string) {
		options, err := ParseTransportOptions([]string{pair})
		if err != nil {
			return
		}

		stored := Flags{Transport: "acme", TransportOptions: Transport{Options: options}.OptionPairs()}.Args()
		flags, err := ParseFlags(stored)
		if err != nil || !slices.Equal(flags.Args(), stored) {
			t.Fatalf("%q: got %+v, %v", stored, flags, err)
		}

		again, err := ParseTransportOptions(flags.TransportOptions)
		if err != nil || !maps.Equal(again, options) {
			t.Errorf("got %q, want %q: %v", again, options, err)
		}
	})
}
