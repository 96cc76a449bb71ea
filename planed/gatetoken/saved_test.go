package gatetoken

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/saved"
)

func TestGateFileAsPeopleSaveIt(t *testing.T) {
	value := strings.Repeat("x", 43)
	saved.Files(t, "7\t"+value+"\n", func(t *testing.T, path string) {
		if got, err := readToken(path); err != nil || got.version != 7 || got.value.Reveal() != value {
			t.Errorf("readToken(path): got %+v, error %v; want the saved token at version 7", got, err)
		}
	})
}
