package localstate

import "testing"

func TestFindLinkOfPlaneAgreesWithSearch(t *testing.T) {
	p := &Plane{dir: t.TempDir()}
	links := []Link{
		{Machine: "m_1", Name: "web"},
		{Machine: "m_2", Name: "web-2"},
		{Machine: "m_3", Name: "twin"},
		{Machine: "m_4", Name: "twin"},
		{Machine: "m_5", Name: "db"},
	}

	if err := p.Links().SaveAll(t.Context(), links); err != nil {
		t.Fatal(err)
	}

	for _, word := range []string{"m_2", "m_", "web", "web-", "we", "twin", "d", "zebra", "a"} {
		for _, exact := range []bool{false, true} {
			want, wantFound, wantErr := FindLink(links, word, exact)
			got, found, err := p.Links().Find(word, exact)
			if got.Machine != want.Machine || found != wantFound || (err == nil) != (wantErr == nil) {
				t.Errorf("%q, exact %t: got %q, %t, %v; want %q, %t, %v", word, exact, got.Machine, found, err, want.Machine, wantFound, wantErr)
			}
		}
	}
}
