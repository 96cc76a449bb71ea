//go:build integration

package e2e

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/programs"
)

// guideCrontab returns the crontab of the guide for this world. Each job runs when cron starts, and records its exit code.
func (w *world) guideCrontab() string {
	page, err := os.ReadFile("../../../docs/guides/rotation.md")
	if err != nil {
		w.t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "```crontab\n")
	table, _, _ = strings.Cut(table, "```")
	if strings.Contains(table, "\nFLEET_") {
		w.t.Error("the crontab gives its settings to the user's other jobs too")
	}
	table = strings.NewReplacer("https://fleet.example.org", w.url, "sha256:747e…", w.pin, "30d", "0s").Replace(table)
	return regexp.MustCompile(`(?m)^(?:[0-9*]+ +){5}(.*)$`).ReplaceAllString(table, "@reboot $1; echo $$? >>exits")
}

// cronRuns lets cron run both jobs, and returns their sorted exit codes and its mail.
func (w *world) cronRuns(h *lab.Host) (exits, mail string) {
	w.t.Helper()
	w.sh(h, "dana", ": >~/exits; : >~/mail")
	w.sh(h, "root", "rm -f /run/crond.reboot; systemctl restart cron")
	w.nothing(h, "dana", "[ $(wc -l <~/exits) = 2 ] && [ $(pgrep -cx cron) = 1 ] || echo the jobs still run")
	return strings.TrimSpace(w.sh(h, "dana", "sort ~/exits | xargs")), w.sh(h, "dana", "cat ~/mail")
}

func TestCrontabOfGuideMailsOnlyWhatNeedsPerson(t *testing.T) { // R26
	t.Parallel()
	w := newWorld(t)
	w.startTeam()
	gate := w.dir + "/gate"
	w.must("planed", "gate", "new", gate)
	w.args = append(w.args, "--gate-token-file", gate)
	w.setSilence(programs.ShortSilence)

	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.install(h, "dana", "awake")
	w.install(h, "erin", "asleep")
	w.awaitRotated(h, "dana")
	w.must("fleet", "stop", "asleep")
	w.must("fleet", "wait", "asleep", "--for", "absent", "--timeout", longTimeout)
	w.must("fleet", "admit", "later", "--out", w.dir+"/admissions")
	w.sys("cp", "-aT", w.bin, h.Root()+"/opt/fleet")
	w.sh(h, "root", `chmod a+rX /opt/fleet; ln -s /opt/fleet/fleet /usr/local/bin/; rm -f /usr/sbin/sendmail
printf '#!/bin/sh\ncat >>/home/dana/mail\n' >/usr/sbin/sendmail; chmod 755 /usr/sbin/sendmail`)

	giveToken := func(name, lifetime string) {
		token := w.must("fleet", "token", "add", name, "--scope", "read,rotate", "--expires", lifetime, "--out", "-")
		w.sh(h, "dana", "umask 077; printf %s "+quote(token)+" >~/rotator.token")
	}

	giveToken("rotator", "365d")
	w.sh(h, "dana", "printf %s "+quote(w.guideCrontab())+" | crontab -")

	if exits, mail := w.cronRuns(h); exits != "0 0" || mail != "" || w.token(gate).Version != 2 {
		t.Fatalf("want a silent rotation, got the exit codes %s, version %d and the mail\n%s", exits, w.token(gate).Version, mail)
	}
	if w.show("asleep").Requests.Rotate == nil {
		t.Error("no rotation waits for the machine that sleeps")
	}
	giveToken("ending", "13d")
	if exits, mail := w.cronRuns(h); exits != "0 0" || strings.Count(mail, "--scope read,rotate --expires 30d") != 2 {
		t.Errorf("want one warning from each job, got the exit codes %s and the mail\n%s", exits, mail)
	}

	root := console{w, h, "root", "/var/lib/fleet-agent/root"}
	root.gets("fleet-join.sh", signedBuild{})
	root.getsAdmission("later")
	root.types("sh fleet-join.sh --admission later.admission", 0, "running and checked in")
	w.must("fleet", "start", "asleep")
	w.must("fleet", "wait", "asleep", "--timeout", longTimeout)
}

func TestJobIsWarnedOfKeyEnd(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	key, token := w.dir+"/job", w.dir+"/job.token"
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	w.must("fleet", "token", "add", "job", "--scope", "read,order", "--expires", "90d", "--out", token)

	allow := func(days int, command ...string) {
		until := time.Now().AddDate(0, 0, days).Format(time.DateOnly)
		w.must("fleet", append(command, "--key", key+".pub", "--allow", "true", "--until", until)...)
		w.poll("the job to know of "+until, func() error {
			r := w.run("fleet", "run", "box", "--detach", "--token-file", token, "--sign-key", key, "--", "true")
			if r.exit != 0 || strings.Contains(r.err, "--until") != (days < 14) {
				return errors.New(r.String())
			}
			return nil
		})
	}

	allow(10, "signers", "add", "box")
	allow(60, "signers", "add", "box")
	w.must("fleet", "team", "init", w.dir+"/team")
	allow(10, "team", "add", "job")
	allow(60, "team", "add", "job")
}
