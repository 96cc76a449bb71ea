package rotation

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestReplayFindsRevivedValues(t *testing.T) { // R26
	value := func(name string) secret.Digest { return secret.FromString(name).Digest() }
	// The backup has version 1, with the value a. Each entry is an action, a version and an optional value.
	for name, test := range map[string]struct {
		kind    string
		log     []string
		files   VersionDigest
		revived bool
	}{
		"old gate file":            {"gate", []string{"start 2", "done 2"}, VersionDigest{1, value("a")}, true},
		"latest gate file":         {"gate", []string{"start 2", "done 2"}, VersionDigest{2, value("b")}, false},
		"gate file in between":     {"gate", []string{"done 2", "adopt 3"}, VersionDigest{2, value("b")}, true},
		"drill":                    {"gate", []string{"start 2", "drilled 1"}, VersionDigest{1, value("a")}, false},
		"unfinished rotation":      {"gate", []string{"start 2"}, VersionDigest{1, value("a")}, true},
		"unfinished abort":         {"gate", []string{"start 2", "back 1"}, VersionDigest{1, value("a")}, false},
		"aborted rotation":         {"gate", []string{"start 2", "aborted 1"}, VersionDigest{1, value("a")}, false},
		"unfinished drill":         {"gate", []string{"start 2 drill"}, VersionDigest{1, value("a")}, false},
		"old URL":                  {"url", []string{"done 2 b"}, VersionDigest{1, value("a")}, true},
		"latest URL":               {"url", []string{"done 2 b", "done 3 c"}, VersionDigest{2, value("c")}, false},
		"URL that moved back":      {"url", []string{"done 2 b", "done 3 a"}, VersionDigest{1, value("a")}, false},
		"log of an earlier planed": {"trust", []string{"done 2"}, VersionDigest{1, value("a")}, true},
	} {
		s := State{Kind: test.kind, CurrentVersion: 1, Digest: value("a"), HighestVersion: 1}
		for _, line := range test.log {
			words := strings.Fields(line)
			detail := map[string]string{"version": words[1]}
			if words[0] == "start" || words[0] == "back" {
				detail = map[string]string{"to": words[1]}
			}
			if strings.HasSuffix(line, " drill") {
				detail["drill"] = "true"
			} else if len(words) == 3 {
				detail["digest"] = value(words[2]).Hex()
			}
			s.ReplayIntoUndone(wire.AuditEntry{Action: "rotation." + words[0], Detail: detail})
		}

		if _, err := s.AdoptLocalValues(test.files, nil, time.Now()); err != nil {
			t.Fatalf("%s: AdoptLocalValues failed: %v", name, err)
		}

		s.reconcileUndone()
		redoes := test.revived && test.kind == wire.MaterialGate
		if s.AcceptsRetiredValue() != test.revived || s.needsGateTokenRedo() != redoes || s.IsExcluded(wire.PathCheckIn) != redoes {
			t.Errorf("%s: revived is %v, and needsGateTokenRedo is %v", name, s.AcceptsRetiredValue(), s.needsGateTokenRedo())
		}
		if s.HighestVersion < 2 {
			t.Errorf("%s: version 2 can be used again", name)
		}
	}
}
