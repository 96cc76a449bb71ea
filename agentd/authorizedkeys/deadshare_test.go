package authorizedkeys

import (
	"errors"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/agentd/deadshare"
)

func TestDeadHomeIsAnErrorAndNoWait(t *testing.T) { // R43, R49
	path := Path(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		if err := CheckResponds(path); err != nil {
			t.Errorf("a missing file: got %v, want no error", err)
		}

		returned := make(chan struct{})
		defer close(returned)
		deadshare.Read(path, func(string) (struct{}, error) { return <-returned, nil })

		if _, err := PresentFingerprints(path, nil); err != nil {
			t.Errorf("without former keys: got %v, want no error", err)
		}
		if _, err := PresentFingerprints(path, []string{"SHA256:former"}); !errors.Is(err, deadshare.ErrHung) {
			t.Errorf("with a former key: got %v, want ErrHung, which leaves the removal unconfirmed", err)
		}
		if err := CheckResponds(path); !errors.Is(err, deadshare.ErrHung) {
			t.Errorf("CheckResponds: got %v, want ErrHung", err)
		}
	})
}
