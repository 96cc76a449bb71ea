package wire

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestTimesHaveThreeDigitsUnlessHashed(t *testing.T) {
	for _, c := range []struct{ in, plain, hashed string }{
		{"03:04:05Z", "03:04:05.000Z", "03:04:05Z"},
		{"04:04:05.6+01:00", "03:04:05.600Z", "03:04:05.6Z"},
		{"03:04:05.670999Z", "03:04:05.670Z", "03:04:05.67Z"},
	} {
		const day = "2026-01-02T"
		var at HashedTime
		if err := json.Unmarshal([]byte(`"`+day+c.in+`"`), &at); err != nil {
			t.Fatal(err)
		}

		for want, docs := range map[string][]any{
			c.plain:  {Time(at), TimeText(day + c.in)},
			c.hashed: {json.RawMessage(AuditEntry{At: at}.CanonicalJSON()), Order{SignedAt: at}, Order{ExpiresAt: at}, MaterialStatement{SignedAt: at}},
		} {
			for _, doc := range docs {
				if b, err := json.Marshal(doc); err != nil || !strings.Contains(string(b), day+want) {
					t.Errorf("%T: want %s, got %s, %v", doc, want, b, err)
				}
			}
		}
	}
}
