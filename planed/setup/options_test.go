package setup

import (
	"os"
	"slices"
	"testing"
)

func TestOptionsNameTheirFiles(t *testing.T) {
	o := planeOptions{
		commandLine: "{ path=/usr/bin/planed ; argv[]=/usr/bin/planed serve --notify /opt/my tools/mail --audit-sink - $MORE --tls-key=/k ; pid=0 }",
		envText:     "MORE=--tls-cert /c\nPLANED_CONFIG=/etc/planed.conf\nPLANED_NOTIFY=/hidden\n",
		configText:  "# pages-tls-key = /old\ngate-token-file = /etc/gate\n",
	}
	want := []string{"/etc/planed.conf", "/opt/my tools/mail", "/c", "/k", "/etc/gate.secondary", "/etc/gate"}
	if got := o.referencedFiles(); !slices.Equal(got, want) || o.get("audit-sink") != "-" {
		t.Errorf("got %q and the sink %q", got, o.get("audit-sink"))
	}
}

func TestRootTakesNoPathFromFileThatOthersCanChange(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o772); err != nil {
		t.Fatal(err)
	}

	for config, want := range map[string]string{"/planed.conf": "/x", dir + "/planed.conf": ""} {
		o := planeOptions{envText: "PLANED_CONFIG=" + config, configText: "notify = /x"}
		if got := o.withoutUntrustedConfig().get("notify"); got != want {
			t.Errorf("%s: got %q, want %q", config, got, want)
		}
	}

	if got := effectiveMode(dir+"/key", 0o644); got != 0o640 {
		t.Errorf("a file in a closed directory gets the mode %o", got)
	}
}

func TestUnitNamesSourcesOfCredentials(t *testing.T) {
	const text = "LoadCredential=a:/old\nLoadCredential=\n#LoadCredential=b:/b\nLoadCredential = c:/etc/c\nLoadCredential=d\nLoadCredentialEncrypted=e:/e\n"
	if got := systemdCredentialSources(text, "LoadCredential", "/store"); !slices.Equal(got, []string{"/etc/c", "/store/d"}) {
		t.Errorf("got %q", got)
	}
}
