package batch

import (
	"crypto/ed25519"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/teamdir"
)

var noon = time.Date(2027, 1, 31, 12, 0, 0, 0, time.UTC)

func TestWhatRetryRepeatsForAnotherKey(t *testing.T) { // R52
	script := []byte("#!/bin/sh\ndeploy\n")
	limited := func(files bool, until time.Time) *wire.Signer {
		allowed := []wire.AllowedScript{{SHA256: wire.ScriptDigest(script), Name: "deploy.sh"}}
		return &wire.Signer{Limits: &wire.SignerLimits{AllowedScripts: allowed, AllowFiles: files, ValidUntil: wire.Time{Time: until}}}
	}

	full := new(wire.Signer)
	later := noon.Add(time.Hour)
	withFiles := func(j *Job) { j.Work.Files = NewLocalFiles("/site").BaseNames() }

	otherScript := func(j *Job) { j.Work.Script = []byte("halt") }
	for name, c := range map[string]struct {
		key    *wire.Signer
		change func(*Job)
		want   string // the name of the script, or "" for a refusal
	}{
		"full key":              {full, otherScript, "any.sh"},
		"full key with files":   {full, withFiles, "any.sh"},
		"removed key":           {nil, nil, ""},
		"machine of no team":    {full, func(j *Job) { j.Machines[0].ID = "private" }, ""},
		"allowed script":        {limited(false, later), nil, "deploy.sh"},
		"expired key":           {limited(false, noon), nil, ""},
		"other script":          {limited(false, later), otherScript, ""},
		"variables":             {limited(false, later), func(j *Job) { j.SecretInputs.Env = map[string]wire.Exact{"A": "b"} }, ""},
		"fetch":                 {limited(true, later), func(j *Job) { j.Work.FetchPaths = []wire.Exact{"/etc/shadow"} }, ""},
		"files without a right": {limited(false, later), withFiles, ""},
		"files":                 {limited(true, later), withFiles, "deploy.sh with guarded files"},
	} {
		job := &Job{Work: orderspec.Work{Argv: []wire.Exact{"any.sh"}, Script: script}, Machines: []lookup.Machine{{ID: "box"}}}
		if c.change != nil {
			c.change(job)
		}

		err := signerRights{key: c.key, isMachineInTeam: map[string]bool{"box": true}}.checkAndApplyLimits(job, noon)
		got := ""
		if err == nil {
			got = string(job.Work.Argv[0])
		}
		if job.Work.GuardFiles {
			got += " with guarded files"
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q: %v", name, got, c.want, err)
		}
	}
}

func TestRetryExpiresWhileDepotHasFiles(t *testing.T) {
	const day = 24 * time.Hour
	keptFor := func(d time.Duration) *sharedUpload { return &sharedUpload{URLsValidUntil: noon.Add(d)} }
	for name, c := range map[string]struct {
		upload          *sharedUpload
		builtIn, chosen bool
		lifetime        time.Duration
		exit            int
	}{
		"long enough":       {upload: keptFor(30 * day), builtIn: true, lifetime: orderspec.DefaultExpiry},
		"default is cut":    {upload: keptFor(7 * day), builtIn: true, lifetime: 6 * day},
		"choice is refused": {upload: keptFor(7 * day), builtIn: true, chosen: true, exit: fault.Usage},
		"expired":           {upload: keptFor(time.Minute), builtIn: true, exit: fault.NotFound},
		"bucket":            {upload: keptFor(-day), lifetime: orderspec.DefaultExpiry},
		"no upload":         {exit: fault.NotFound},
	} {
		job := &Job{Work: orderspec.Work{Lifetime: orderspec.DefaultExpiry}, ExpiryChosen: c.chosen}
		f := fault.Of(job.reuseTeamUpload(&teamRecord{Upload: c.upload}, c.builtIn, noon))
		if f == nil && job.Work.Lifetime != c.lifetime || f != nil && f.ExitStatus != c.exit {
			t.Errorf("%s: the order lasts %v: %v", name, job.Work.Lifetime, f)
		}
	}
}

type discardedNotes struct{ Printer }

func (discardedNotes) Notef(string, ...any) {}

func TestRetryUsesCurrentRightsOfRecordsSigner(t *testing.T) { // R52
	public, _ := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	key, id := signerfile.FullAccessSigner(public), wire.NewMachineID()
	key.Limits = &wire.SignerLimits{AllowedCommands: [][]string{{"id"}}, OnMachineTags: []string{wire.MachineTagFromAudience("own")}}

	team := &teamdir.View{People: []teamdir.Person{{Name: "mo", Keys: []teamdir.Key{{Fingerprint: key.Fingerprint, SignerLine: teamdir.FormatKeyLine(key, "mo")}}}}}
	for name, c := range map[string]struct{ signer, machine, audience, command, want string }{
		"allowed":         {key.Fingerprint, id, "own", "id", ""},
		"removed key":     {"SHA256:removed", id, "own", "id", wire.OrderNotAllowed},
		"private machine": {key.Fingerprint, wire.NewMachineID(), "own", "id", wire.OrderNotAllowed},
		"outside --on":    {key.Fingerprint, id, "other", "id", wire.OrderNotAllowed},
		"other command":   {key.Fingerprint, id, "own", "date", wire.OrderNotAllowed},
	} {
		p := statetest.NewPlaneInTeam(t, wire.Machine{ID: id})
		if err := p.MachineKeys().SaveAudienceKey(c.machine, localstate.AudienceKeyRecord{Value: c.audience}); err != nil {
			t.Fatal(err)
		}
		job := &Job{Work: orderspec.Work{Argv: []wire.Exact{wire.Exact(c.command)}}, Machines: []lookup.Machine{{ID: c.machine}}}
		err := (&TeamRecords{team: team, progress: discardedNotes{}}).prepareColleagueRetry(p, job, "mo", &teamRecord{signerFingerprint: c.signer}, noon)
		if fault.CodeOf(err) != c.want || (err == nil && job.AuthorFingerprint != c.signer) {
			t.Errorf("%s: got author %q, error %v", name, job.AuthorFingerprint, err)
		}
	}
}
