package e2e

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// commands returns the lines that a reader of the page types: those in sh blocks, and those
// after "$ " in console blocks.
func commands(page string) []string {
	var lines []string
	block := ""
	for line := range strings.Lines(page) {
		line = strings.TrimSuffix(line, "\n")
		switch {
		case strings.HasPrefix(line, "```"):
			if block != "" {
				block = ""
			} else {
				block = strings.TrimPrefix(line, "```") + " "
			}
		case block == "sh ":
			lines = append(lines, line)
		case block == "console " && strings.HasPrefix(line, "$ "):
			lines = append(lines, line[2:])
		}
	}
	return lines
}

// sectionCommands returns the commands of the section with this heading, as one script.
func (w *world) sectionCommands(page, heading string) string {
	w.t.Helper()
	_, section, _ := strings.Cut(page, "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	typed := commands(section)
	if len(typed) == 0 {
		w.t.Fatalf("the page has no commands under %q", heading)
	}
	return strings.Join(typed, "\n")
}

// TestStartPageWorks types the commands of docs/guides/start.md, each on its own fresh host, and with the default interval.
func TestStartPageWorks(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	page, err := os.ReadFile("../../../docs/guides/start.md")
	if err != nil {
		t.Fatal(err)
	}
	laptop := w.host(lab.HostSpec{Name: "laptop"})
	box := w.host(lab.HostSpec{Name: "box", From: []string{"laptop"}})
	image := w.host(lab.HostSpec{Name: "image"})
	clients := []string{"laptop", "box"}
	var kiosks []*lab.Host
	for _, name := range []string{"k1", "k2", "k3"} {
		kiosks = append(kiosks, w.host(lab.HostSpec{Name: name}))
		clients = append(clients, name)
	}
	server := w.freshServer(lab.HostSpec{From: clients})
	for _, h := range append([]*lab.Host{server, laptop, box}, kiosks...) {
		w.sh(h, "root", fmt.Sprintf("printf '%s fleet.example.org\n%s box.example.net\n' >>/etc/hosts", server.Addr(), box.Addr()))
	}
	if err := os.CopyFS(laptop.Root()+"/opt/fleet", os.DirFS(w.bin)); err != nil {
		t.Fatal(err)
	}
	// Flags stand in for the answers that a reader gives at a terminal, and for the serial number in a kiosk's firmware.
	answers := strings.NewReplacer(
		"sudo ", "SUDO_USER=dana SUDO_UID=$(id -u dana) ",
		"fleet login", "fleet login --new-team fleet-team",
		"fleet approve", "fleet approve --yes",
		"fleet install", "fleet install --fingerprint "+w.fingerprint(box),
		"--at-boot", "--at-boot --serial-command 'cat /etc/serial'",
	)
	types := func(h *lab.Host, account, heading string) string {
		t.Helper()
		typed := answers.Replace(w.sectionCommands(string(page), heading))
		said := w.sh(h, account, "set -e; cd /home/dana; PATH=/opt/fleet:$PATH; exec 2>&1\n"+typed)
		t.Logf("%s\n%s", heading, said)
		return said
	}
	carry := func(file string, from, to *lab.Host) {
		t.Helper()
		copied := w.dir + "/" + file
		err := os.WriteFile(copied, []byte(w.sh(from, "dana", "cat ~/"+file)), 0o600)
		if err == nil {
			err = to.Put("dana", copied, file, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	types(server, "root", "1. Set up the server")
	carry("fleet.invite", server, laptop)
	types(laptop, "dana", "2. Log in")
	types(laptop, "dana", "3. Write the file for the image")
	carry("fleet-join.sh", laptop, image)
	types(image, "root", "4. Put it into the image")
	for i, h := range kiosks {
		const flash = `cd "$0" && cp -a --parents var/lib/fleet-join etc/systemd/system/fleet-join.service \
			etc/systemd/system/multi-user.target.wants/fleet-join.service "$1" && echo "$2" >"$1/etc/serial"`
		w.sys("sh", "-c", flash, image.Root(), h.Root(), fmt.Sprintf("SN-%d", i+1))
		if err := h.Reboot(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.sh(h, "root", "systemctl disable --now ssh")
	}
	w.poll("all kiosks to ask for approval", func() error {
		table := w.sh(laptop, "dana", "/opt/fleet/fleet approve --waiting 2>&1 || true")
		for i, h := range kiosks {
			if !strings.Contains(table, fmt.Sprintf(" SN-%d ", i+1)) {
				return errors.New(table + w.sh(h, "root", "journalctl -u fleet-join -n 20"))
			}
		}
		return nil
	})
	began := time.Now()
	if w.gaveUpOnCopy(types(laptop, "dana", "5. Approve the kiosks"), began) {
		w.sh(laptop, "dana", "/opt/fleet/fleet wait --all --for present --timeout "+longTimeout)
	}
	types(laptop, "dana", "6. Run a release")
	for _, h := range kiosks {
		w.sh(h, "root", "grep Welcome /srv/till/index.html")
	}
	w.nothing(laptop, "dana", "[ $(/opt/fleet/fleet ls --release till=v1 --jsonl | wc -l) = 3 ] || echo not all kiosks report the version")

	w.sh(box, "dana", "echo "+quote(w.sh(laptop, "dana", "cat ~/.ssh/id_ed25519.pub"))+" >>~/.ssh/authorized_keys")
	types(laptop, "dana", "A machine that SSH reaches")
}

func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
