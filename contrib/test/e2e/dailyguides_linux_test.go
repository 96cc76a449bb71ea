//go:build integration

package e2e

import (
	"regexp"
	"strings"

	"fleet.example/fleet/contrib/test/lab"
)

// followsDailyGuides types the recipes that need only machines with SSH links. The machines have the label env=prod,
// and each is the account of h with its name.
func (w *world) followsDailyGuides(h *lab.Host, names []string) {
	w.must("fleet", "rename", names[0], "box")
	w.must("fleet", "rename", names[1], "other")
	for _, name := range names {
		w.sh(h, name, "mkdir ~/etc")
	}
	w.followsCommandsGuide(h, names[0])

	monitoring := w.guide("monitoring", "fleet web ", "# ", "kiosk-3", "box", "kiosk-7", "box", "laptop-7", "box", "laptop-8", "other",
		"role=kiosk", "env=prod", "customer=b", "env=prod")
	for _, heading := range []string{introduction, "Find out what runs where",
		"Watch your own application", "See what happened last month", "Machines that sleep"} {
		w.typesSection(monitoring, heading)
	}
	w.typesSection(w.guide("scripts"), introduction)
	w.typesSection(w.guide("rotation"), "Credentials")

	api := readMatching(w.t, "../../../docs/reference/agent-api.md")
	examples := w.sectionCommands(api, "Examples") + "\n" + w.sectionCommands(api, "Streams")
	w.wantSequence(w.must("fleet", "exec", "box", "--", "sh", "-euc", examples), `"state":"running"`, `"code":0`, "Linux\n", "NAME=",
		"port 8080\n", "HELLO, STREAM\nexit code 0\n")
	for _, name := range regexp.MustCompile("[(]`([^`]+)`[)]").FindAllStringSubmatch(api, -1) {
		w.must("fleet", "help", "schema", name[1])
	}

	w.savesDumpWithGap()
}

// savesDumpWithGap reads an order's output after the machine has deleted its start (R39).
func (w *world) savesDumpWithGap() {
	const run = "fleet run -n box --id dump -- head -c 70000000 /dev/zero"
	noisy := func(id, script string) string {
		run := "fleet run -n box --id " + id + " -- sh -c 'noise() { head -c 70000000 /dev/zero >&2; }; " + script + "' 2>/dev/null"
		return run + " >/dev/null || exit 99; " + run + " >dump && cat dump"
	}

	for _, c := range []struct {
		script string
		exit   int
		want   string
	}{
		{run + " >/dev/null", 0, "1 ok"},
		{run + " >dump", 1, "the command itself ran"},
		{noisy("end", "noise; echo data"), 0, "data"},
		{noisy("start", "echo data; noise"), 1, ""},
		{"fleet order output dump >dump", 1, "--fetch"},
		{"fleet order output dump --json | jq -c '.results[].output_missing'", 0, "lost_bytes"},
	} {
		if r := w.runScript(c.script); r.exit != c.exit || !strings.Contains(r.out+r.err, c.want) {
			w.t.Errorf("%s: got %s, want exit %d and %q", c.script, r, c.exit, c.want)
		}
	}
}

// guide returns a page of docs/guides. The other arguments are pairs of a printed text and its replacement.
func (w *world) guide(name string, replacements ...string) string {
	w.t.Helper()
	return strings.NewReplacer(replacements...).Replace(readMatching(w.t, "../../../docs/guides/"+name+".md"))
}

// followsCommandsGuide types docs/guides/commands.md, except for the commands that run until the user ends them.
func (w *world) followsCommandsGuide(h *lab.Host, box string) {
	page := w.guide("commands", "https://git.example.org/web.git", "file:///home/"+box+"/web.git",
		"fleet shell ", "# ", "fleet forward ", "# ", "fleet exec box -- tail -F ", "# ", "fleet exec -t ", "# ", "fleet file watch ", "# ")
	w.sh(h, "root", "mkdir -p /var/backups; echo log >/var/log/app.log; echo dump >/var/backups/db.dump; chmod a+r /var/log/app.log /var/backups/db.dump")
	w.sh(h, box, `set -e; cd; git init -q -b main web.git; cd web.git; printf 'test:\n\techo passed >report.xml\n' >Makefile
git add .; git -c user.name=dana -c user.email=dana@example.org commit -qm first`)
	w.sys("sh", "-ec", `cd "$0"; mkdir -p site/css; touch site/index.html site/css/main.css app.conf; echo true >prepare.sh`, w.dir)

	for _, heading := range []string{introduction, "Copy files"} {
		w.typesSection(page, heading)
		got := w.sh(h, box, "cd; find www -type f | sort; rm -r www")
		if want := "www/css/main.css\nwww/index.html\n"; got != want {
			w.t.Errorf("after two runs of the section %q, the machine has %q, want %q", heading, got, want)
		}
	}
	w.typesSection(page, "Run a command")
	w.typesSection(page, "Prepare a workspace")
	w.wantFile("report.xml", "passed\n")
}
