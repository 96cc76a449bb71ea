package install

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

func noNotes(string, ...any) {}

var savedDevices = map[string]string{
	"plain":           "serial,name,label.role\n007,kiosk-1,till\nB 2,kiosk-2,\n",
	"semicolons":      "\ufeffsep=;\r\nSerial Number;Name;Label.role;Notes\r\n007;kiosk-1;till;\"a;\r\nb\"\r\n;;;\r\nB 2;kiosk-2\r\n",
	"title":           "Our kiosks,,\n,,\nS/N,Hostname,label.role\n007,kiosk-1,till\n# spare\nB 2,kiosk-2,\n",
	"tabs and CR":     "name\tserial\tlabel.role\rkiosk-1\t'007\ttill\rkiosk-2\tB\u00a02\t\r",
	"formula, spaces": "serial, name, label.role\n\"=\"\"007\"\"\", \"kiosk-1\", till \n B 2 , kiosk-2,\n",
	"bare formula":    "serial,name,label.role\n=\"007\",kiosk-1,till\nB 2,kiosk-2,\n",
	"joined exports":  "serial,name,label.role\n007,kiosk-1,till\n\ufeffserial,name,label.role\nB 2,kiosk-2,\n",
	"UTF-16":          "\xff\xfe" + strings.Join(strings.Split("serial,name,label.role\n007,kiosk-1,till\nB 2,kiosk-2,\n", ""), "\x00") + "\x00",
}

func TestDevicesAreReadAsSpreadsheetsSaveThem(t *testing.T) {
	for name, text := range savedDevices {
		file := filepath.Join(t.TempDir(), "devices.csv")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		devices, err := readDevices(file, noNotes)
		got := ""
		for _, d := range devices {
			got += fmt.Sprintln(d.serial, d.name, d.labels)
		}

		if got != "007 kiosk-1 map[role:till]\nB 2 kiosk-2 map[]\n" {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestUnclearDevicesAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"":                                      "no serial column",
		"PK\x03\x04":                            "save it as CSV",
		"serial,name\n":                         "no row",
		"serial,sn\n1,2\n":                      "two columns",
		"serial,label.unconfirmed\n1,\n":        "sets the label.unconfirmed itself",
		"serial,name\na1,x\nA1,y\n":             "line 3: the serial number A1 also appears on line 2",
		"serial,name\n1,x\n2,x\n":               "line 3: the name x also appears on line 2",
		"serial;name\n1,23457E+11;x\n":          "rounded",
		"serial,name\n,x\n2,\n":                 "line 2: the serial number is missing; line 3: the name is missing",
		"serial,name\n1,x,y\n":                  "more cells",
		"serial,name\n1,x\nname,serial\ny,2\n":  "unexpected second header",
		"serial,name\nA\u20131,x\n":             "not ASCII",
		"serial,name\n1,../x\n":                 "line 2: name",
		"serial,name,note\n1,x,\"open\n2,y,z\n": "quote",
	} {
		if _, err := parseDevices([]byte(text), noNotes); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: want %q, got %v", text, want, err)
		}
	}
}

func FuzzParseDevices(f *testing.F) {
	for _, text := range savedDevices {
		f.Add([]byte(text))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		devices, _ := parseDevices(text, noNotes)
		seen := map[string]bool{}
		for _, d := range devices {
			key := normalizeSerial(d.serial)
			if key == "" || d.name == "" || seen[key] {
				t.Errorf("accepted %+v", d)
			}
			seen[key] = true
		}
	})
}

func TestSerialNumberApprovesOnlyOneMachine(t *testing.T) { // R7
	current, retired := join.NewImageKey(), join.NewImageKey()
	record := func(key join.ImageKey, retired bool) team.Image {
		opener, _ := key.Verifier()
		return team.Image{Retired: retired, RequestDecrypter: &opener}
	}

	ask := func(key join.ImageKey, serial string) []byte {
		machine, _ := join.NewOneTimeKeys()
		keys, _ := machine.Public()
		sealed, _ := key.SignAndSealRequest(join.ApprovalRequest{InstallationDigest: secret.New("").Digest(), CredentialDigest: secret.New("").Digest(), PublicKeys: keys, SerialNumber: serial})
		return sealed
	}

	const hardware = "00:1b:44:11:3a:b7"
	repeated := ask(current, "repeated")
	entries := []localstate.TeamEntry{{Name: "kiosk-1", Labels: map[string]string{labelSerial: normalizeSerial(hardware)}}}
	w, unknown := decryptJoinRequests([]team.Image{record(current, false), record(retired, true), {}}, entries, [][]byte{
		repeated, repeated, ask(current, "twin"), ask(current, "TWIN"), ask(current, ""), ask(current, hardware),
		ask(current, "stolen"), ask(retired, "STOLEN"), ask(join.NewImageKey(), "stranger"), []byte("junk"),
	})

	want := map[string]string{"repeated": "", "stolen": "", "STOLEN": "its image is retired", "": "it has no serial number",
		"twin": "2 machines claim this number", "TWIN": "2 machines claim this number", hardware: "kiosk-1 has this number"}
	if unknown != 2 || len(w.copies) != len(want) {
		t.Fatalf("got %d unknown requests, and %+v", unknown, w.copies)
	}

	for _, one := range w.copies {
		if one.heldReason != want[one.SerialNumber] {
			t.Errorf("%q: want %q, got %q", one.SerialNumber, want[one.SerialNumber], one.heldReason)
		}
	}
}
