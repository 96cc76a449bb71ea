package wire

import (
	"encoding/json"
	"testing"
)

func TestOrderSupportKeepsReleasedFields(t *testing.T) {
	var sent, got OrderSupport
	sent.SetMachinesWithout(FeatureBatches, nil)
	sent.SetMachinesWithout(FeatureWindows, []string{"a"})
	sent.SetMachinesWithout("later", []string{"b"})
	text, _ := json.Marshal(sent)

	const want = `{"older":[],"without_phases":null,"without_puts":null,"without_meetings":null,"without_releases":null,"without_windows":["a"],"without":{"later":["b"]}}`
	if err := json.Unmarshal(text, &got); err != nil || string(text) != want {
		t.Fatalf("%s: json.Unmarshal(text, &got): got %v, want text %v and no error", text, err, want)
	}
}
