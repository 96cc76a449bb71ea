package receipt

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func presented(k *Keeper) string {
	h := http.Header{}
	k.AddToRequest(h)
	return h.Get(wire.HeaderReceipt)
}

func take(k *Keeper, text string) {
	h := http.Header{}
	h.Set(wire.HeaderReceipt, text)
	k.UpdateFromResponse(h)
}

func TestReceiptIsSavedEveryFiveMinutes(t *testing.T) { // R55
	first, second := strings.Repeat("a", wire.ReceiptLen), strings.Repeat("b", wire.ReceiptLen)
	for after, want := range map[time.Duration]string{5*time.Minute - 1: first, 5 * time.Minute: second} {
		synctest.Test(t, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "receipt")
			k := Open(file)
			take(k, first)
			k.SaveIfDue()
			time.Sleep(after)
			take(k, second)
			k.SaveIfDue()
			if got := presented(Open(file)); got != want {
				t.Errorf("after %v: got %s, want %s", after, got, want)
			}

			k.Save()
			if got := presented(Open(file)); got != second {
				t.Errorf("after Save: got %s", got)
			}
		})
	}
}

func TestMalformedReceiptIsIgnored(t *testing.T) { // R55
	valid := strings.Repeat("a", wire.ReceiptLen)
	k := Open(filepath.Join(t.TempDir(), "receipt"))
	for _, text := range []string{valid, "", valid + "a", "\x00" + valid[1:]} {
		take(k, text)
		if got := presented(k); got != valid {
			t.Errorf("after %q: got %q", text, got)
		}
	}
}
