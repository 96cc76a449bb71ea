package artifact

import "testing"

func TestNewerOrdersVersions(t *testing.T) { // R4
	inOrder := []string{"0.9.9", "1.0.0-alpha", "1.0.0-alpha.1", "1.0.0-alpha.beta", "1.0.0-rc.2", "1.0.0-rc.10", "1.0.0",
		"1.0.0-2-gabc1234", "v1.0.0-10-g0123abc-dirty", "1.0.1", "1.2.0", "1.10.0", "2.0.0"}
	for i, a := range inOrder {
		for j, b := range inOrder {
			if got := IsNewerVersion(a, b); got != (i > j) {
				t.Errorf("IsNewerVersion(%q, %q) = %v, want %v", a, b, got, i > j)
			}
		}
	}

	// None of these is newer than another one.
	same := []string{"1.4.0", "v1.4.0", "1.4.0+acme", "1.4.0-dirty", "5a70346", "5a70346-dirty", "", "x", "1.4", "v2-next",
		"99999999999999999999.0.0", "1.4.0 ", "1.4.0\n", "-1.4.0"}
	for _, a := range same {
		for _, b := range same {
			if IsNewerVersion(a, b) {
				t.Errorf("IsNewerVersion(%q, %q) = true, want false", a, b)
			}
		}
	}
}

func FuzzNewer(f *testing.F) {
	f.Add("1.0.0-rc.1", "1.0.0-2-gabc")
	f.Fuzz(func(t *testing.T, a, b string) {
		if IsNewerVersion(a, a) || IsNewerVersion(a, b) && IsNewerVersion(b, a) {
			t.Errorf("IsNewerVersion(%q, %q) and its reverse are both true", a, b)
		}
	})
}

func TestOffersOnlyNewerArtifacts(t *testing.T) {
	dir := t.TempDir()
	if _, err := sample(dir).PackSignAndWrite(key(t)); err != nil {
		t.Fatal(err)
	}
	for version, want := range map[string]bool{"0.9.0": true, "1.0.0": false, "1.0.1": false, "unknown": false} {
		if got := HasNewerVersion([]string{"/nonexistent", dir}, version); got != want {
			t.Errorf("HasNewerVersion(…, %q) = %v, want %v", version, got, want)
		}
	}
}
