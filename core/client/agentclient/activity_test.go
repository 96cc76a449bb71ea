package agentclient

import (
	"strings"
	"testing"
	"time"
)

const someActivity = `{"id":"s_a","kind":"session","at":"2026-01-01T00:00:00.000Z"}
{"id":"s_b","kind":"session","at":"2026-03-01T00:00:00.000Z"}
{"id":"s_b","kind":"signal","at":"2026-03-02T00:00:00.000Z","result":"ok"}
{"id":"s_a","result":"ok"}
{"id":"s_b","result":"killed"}
{"id":"s_b","result":"gone"}
`

func TestActivityGetsItsFirstEnd(t *testing.T) {
	list, err := readActivities(strings.NewReader(someActivity), time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC))
	if err != nil || list.RecordBeginsAt.UTC().Month() != time.January || len(list.Activities) != 2 || list.Activities[0].Result != "killed" {
		t.Errorf("got %+v: %v", list, err)
	}
	if _, err := readActivities(strings.NewReader(someActivity+`{"error":{}}`), time.Time{}); err == nil {
		t.Error("an answer that ends with an error counts as complete")
	}
}

func FuzzReadActivities(f *testing.F) {
	f.Add(someActivity)
	f.Fuzz(func(t *testing.T, text string) {
		if list, err := readActivities(strings.NewReader(text), time.Time{}); err == nil && len(list.Activities) > strings.Count(text, "\n")+1 {
			t.Errorf("more activities than lines: %+v", list)
		}
	})
}
