package orderspec

import (
	"encoding/json"
	"testing"
)

func TestStoredFileNameIsNeverPath(t *testing.T) { // R53
	for stored, want := range map[string]string{`"key"`: "key", `"../key"`: "key", `"/etc/ssl/key"`: "key", `"/"`: ""} {
		var got FileName
		if err := json.Unmarshal([]byte(stored), &got); err != nil || string(got.name) != want {
			t.Errorf("%s: got %q, error %v; want %q", stored, got.name, err, want)
		}
	}
}
