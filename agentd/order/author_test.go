package order

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWorkEndsWithItsAuthor(t *testing.T) { // R51
	now := time.Now()
	ended := refusedError(wire.OrderAuthorEnded)
	job := func(release string, until time.Time) []wire.Signer {
		return []wire.Signer{{Fingerprint: "ci", Limits: &wire.SignerLimits{PublishableReleases: []string{release}, ValidUntil: wire.Time{Time: until}}}}
	}

	for name, c := range map[string]struct {
		signers          []wire.Signer
		unreadable, want error
	}{
		"full key":      {signers: []wire.Signer{{Fingerprint: "ci"}}},
		"job":           {signers: job("till", now.Add(time.Second))},
		"removed":       {want: ended},
		"expired":       {signers: job("till", now), want: ended},
		"other release": {signers: job("menu", time.Time{}), want: ended},
		"bad disk":      {unreadable: errors.New("input/output error"), want: waitingError(wire.OrderSignersUnreadable)},
	} {
		signers := func() ([]wire.Signer, error) { return c.signers, c.unreadable }
		if got := CheckAuthorStillValid(signers, "audience", "ci", &wire.ReleaseMark{Name: "till"}, Clocks{now, now}); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
