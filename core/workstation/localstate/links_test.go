package localstate

import "testing"

func TestFindLinkOfPlaneAgreesWithSearch(t *testing.T) {
	p := &Plane{dir: t.TempDir()}
	links := []Link{
		{MachineID: "m_1", MachineName: "web"},
		{MachineID: "m_2", MachineName: "web-2"},
		{MachineID: "m_3", MachineName: "twin"},
		{MachineID: "m_4", MachineName: "twin"},
		{MachineID: "m_5", MachineName: "db"},
	}

	if err := p.Links().SaveAll(t.Context(), links); err != nil {
		t.Fatal(err)
	}

	for _, word := range []string{"m_2", "m_", "web", "web-", "we", "twin", "d", "zebra", "a"} {
		for _, exact := range []bool{false, true} {
			want, wantFound, wantErr := FindLink(links, word, exact)
			got, found, err := p.Links().Find(word, exact)
			if got.MachineID != want.MachineID || found != wantFound || (err == nil) != (wantErr == nil) {
				t.Errorf("%q, exact %t: got %q, %t, %v; want %q, %t, %v", word, exact, got.MachineID, found, err, want.MachineID, wantFound, wantErr)
			}
		}
	}
}
