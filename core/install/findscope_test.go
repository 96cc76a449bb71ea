package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/sshlink"
)

func TestLocateChoosesInstallationOfMachine(t *testing.T) {
	const none = "-" // no installation
	a, b := sshlink.Link{MachineID: "m_a", Scope: "system"}, sshlink.Link{MachineID: "m_b", Scope: "user"}
	for name, x := range map[string]struct {
		system, user string // the machine in the credential, "" without a credential
		link         sshlink.Link
		want, code   string
	}{
		"nothing is installed":                   {none, none, a, "", ""},
		"two machines, the first is named":       {"m_a", "m_b", a, "system", ""},
		"two machines, the second is named":      {"m_a", "m_b", b, "user", ""},
		"two machines, before the link exists":   {"m_a", "m_b", sshlink.Link{MachineID: "m_b"}, "user", ""},
		"the machine has changed its scope":      {"m_b", none, b, "system", ""},
		"the credential is lost":                 {"m_a", "", b, "user", ""},
		"both credentials are lost":              {"", "", b, "user", ""},
		"only the other machine is left":         {"m_a", none, b, "", "row_mismatch"},
		"an unfinished install in another scope": {"", none, b, "", "row_mismatch"},
		"an install finds the only installation": {none, "m_b", sshlink.Link{}, "user", ""},
		"an install does not choose between two": {"m_a", "m_b", sshlink.Link{}, "", "two_installations"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for scope, machine := range map[string]string{"system": x.system, "user": x.user} {
				data := filepath.Join(dir, scope)
				if machine == none {
					continue
				}

				files := map[string]string{"installation": "00"}
				if machine != "" {
					files["credential"] = "{\n  \"schema\": \"x\",\n  \"machine\": \"" + machine + "\"\n}\n"
				}

				if err := os.Mkdir(data, 0o700); err != nil {
					t.Fatal(err)
				}

				for file, content := range files {
					if err := os.WriteFile(filepath.Join(data, file), []byte(content), 0o600); err != nil {
						t.Fatal(err)
					}
				}
			}

			out, err := exec.Command("sh", "-c", locateScript, "sh", filepath.Join(dir, "system"), filepath.Join(dir, "user")).Output()
			if err != nil {
				t.Fatal(err)
			}

			got, err := chooseScope(parseInstalled(string(out)), x.link)
			code := ""
			if err != nil {
				code = fault.Of(err).Code
			}
			if got != x.want || code != x.code {
				t.Errorf("got scope %q and error %v, want scope %q and code %q", got, err, x.want, x.code)
			}
		})
	}
}
