package machine

import (
	"testing"
	"time"
)

func TestOnlyRequestedRotationClearsCloneAfterRestore(t *testing.T) { // R20
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		revived, requested time.Time
		wantSuspected      bool
	}{
		"a rotation":                     {requested: now},
		"the machine's own rotation":     {},
		"a repetition after a restore":   {revived: now, wantSuspected: true},
		"a new rotation after a restore": {revived: now, requested: now},
	} {
		r := Row{CloneSuspected: true, CredentialRevivedAt: c.revived, PendingRequests: PendingRequests{RotateRequestedAt: c.requested}}
		r.recordNewCredential(now)
		if r.CloneSuspected != c.wantSuspected {
			t.Errorf("%s: CloneSuspected is %v", name, r.CloneSuspected)
		}
	}
}
