package naming

import "testing"

func TestOnlyIDsAreAbbreviated(t *testing.T) {
	for word, want := range map[string]bool{"db10.eu": true, "db10": false, "db": false, "db1": false, "m_a2": true, "m": false, "": false, "web": false} {
		if got := AbbreviatesMachine(word, "db10.eu", "m_a23"); got != want {
			t.Errorf("%q: got %t", word, got)
		}
	}
}
