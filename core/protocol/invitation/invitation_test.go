package invitation

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/secret"
)

var example = Invitation{PlaneSecret: secret.FromString("fi_secret"), TeamPin: teamlist.Digest("sha256:" + strings.Repeat("a", 64))}

func TestInvitationSurvivesMailButNotCut(t *testing.T) {
	text := example.Format().Reveal()
	got, err := Parse([]byte("\ufeff" + strings.NewReplacer("\n", "\r\n", " ", "\r\n").Replace(text)))
	if err != nil || got.Format().Reveal() != text {
		t.Errorf("got the pin %q: %v", got.TeamPin, err)
	}
	if _, err := Parse([]byte(text[:len(text)-1])); err == nil || strings.Contains(err.Error(), "fi_secret") {
		t.Errorf("a pin that is cut short: %v", err)
	}
}

var ofSetup = Invitation{PlaneSecret: example.PlaneSecret, Servers: &Servers{PlaneURL: "https://fleet.example.org", PlaneCAPin: string(example.TeamPin),
	DepotURL: "https://fleet.example.org:8444", DepotPin: string(example.TeamPin), DepotSecret: secret.FromString("fd_secret")}}

func TestInvitationOfSetupIsWholeOrRefused(t *testing.T) {
	text := ofSetup.Format().Reveal()
	got, err := Parse([]byte(strings.ReplaceAll(text, " ", "\r\n")))
	if err != nil || got.Servers == nil || *got.Servers != *ofSetup.Servers || got.PlaneSecret != ofSetup.PlaneSecret {
		t.Fatalf("got %+v: %v", got.Servers, err)
	}
	for end := strings.Index(text, " "); end < len(text); end++ {
		if _, err := Parse([]byte(text[:end])); err == nil {
			t.Errorf("the first %d bytes are accepted", end)
		}
	}
}

var ofJob = Invitation{PlaneSecret: example.PlaneSecret, TeamPin: example.TeamPin, PrivateAgeKey: secret.FromString("AGE-SECRET-KEY-1"), Reusable: true,
	TeamDirectory: &TeamDirectory{TeamID: strings.Repeat("A", 26), DepotURL: ofSetup.Servers.DepotURL, DepotPin: ofSetup.Servers.DepotPin}}

func TestInvitationOfTeamIsWholeOrRefused(t *testing.T) {
	text := ofJob.Format().Reveal()
	if got, err := Parse([]byte(strings.ReplaceAll(text, " ", "\r\n"))); err != nil || got.Format().Reveal() != text {
		t.Fatalf("got %+v: %v", got.TeamDirectory, err)
	}
	for end := strings.Index(text, " "); end < len(text); end++ {
		if _, err := Parse([]byte(text[:end])); err == nil {
			t.Errorf("the first %d bytes are accepted", end)
		}
	}
}

func FuzzInSigners(f *testing.F) {
	f.Add([]byte(DepotEntry{SecretDigest: example.PlaneSecret.Digest()}.SignersFileLine()))
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, found := range ParseDepotEntries(text) {
			if !strings.Contains(strings.ToLower(string(text)), found.SecretDigest.Hex()) {
				t.Errorf("the digest %s is not in the file", found.SecretDigest)
			}
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(example.Format().Reveal()))
	f.Add([]byte(ofSetup.Format().Reveal()))
	f.Add([]byte(ofJob.Format().Reveal()))
	f.Add([]byte("fi_secret\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if got, err := Parse(text); err == nil && got.TeamPin != "" && !got.TeamPin.Valid() {
			t.Errorf("the pin %q is accepted", got.TeamPin)
		}
	})
}

func TestInvitationSurvivesWrappingAtAnyColumn(t *testing.T) {
	job := ofJob
	job.PlaneSecret = secret.New("fi_")
	job.PrivateAgeKey = secret.FromString("AGE-SECRET-KEY-1" + strings.Repeat("Q", 58))
	job.SSHKeyFingerprints = []string{"SHA256:" + strings.Repeat("A", 43), "SHA256:" + strings.Repeat("E", 43)}
	job.ReplacedFingerprint = "SHA256:" + strings.Repeat("I", 43)

	for _, text := range []string{job.Format().Reveal(), ofSetup.Format().Reveal()} {
		for width := 24; width < 90; width++ {
			for _, lineBreak := range []string{"\r\n", "=\r\n", " \n> "} {
				wrapped := regexp.MustCompile(fmt.Sprintf(`(.{%d})(.)`, width)).ReplaceAllString(text, "${1}"+lineBreak+"${2}")
				if got, err := Parse([]byte(wrapped + "\n\nBest wishes")); err != nil || got.Format().Reveal() != text {
					t.Fatalf("Parse: got error %v, wrapped %s; want the original invitation", err, wrapped)
				}
			}
		}
	}
}
