package cli

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path/filepath"

	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// enrollState is what a repeated enrollment can change.
type enrollState struct {
	runningArtifact string // the artifact of the running agent, or ""
	settingsDigest  string // a digest of the settings files
}

func (e *enrollment) snapshot(ctx context.Context) enrollState {
	var status wire.AgentStatus
	newMintClient(e.dirs.Runtime).call(ctx, "GET", wire.PathStatus, nil, &status) // it stays empty if no agent runs

	digest := sha256.New()
	for _, name := range []string{
		agentpath.ServiceFile, agentpath.NoRelaysFile, proxy.SettingFile, enroll.SignersFile,
		agentpath.SignersFile, agentpath.OrderSignersFile, agentpath.LimitedSignersFile,
	} {
		content, _ := artifact.ReadFile(filepath.Join(e.dirs.Data, name), maxKeyFile) // most are optional
		fmt.Fprintf(digest, "%q", content)
	}

	return enrollState{runningArtifact: status.Artifact, settingsDigest: string(digest.Sum(nil))}
}

// printResult prints the result and the user's next steps.
func (e *enrollment) printResult(wasAdmitted bool) error {
	e.doc.Status, e.doc.Checked = "enrolled", true
	if e.WantsJSON() {
		return e.PrintJSON(e.doc)
	}

	words := "enrolled"
	if e.doc.UpdatedTo != "" {
		words = "updated to " + e.doc.UpdatedTo
	}

	e.Stdout.Printf("%s  %s, running and checked in (%s)\n", e.doc.Machine, words, e.doc.Manager)
	e.Notef("agentd is installed at %s", filepath.Join(e.dirs.Data, agentpath.CurrentLink, artifact.Agent))
	if !e.doc.Changed {
		e.Notef("nothing was changed")
	}

	audienceKey, err := e.orderAudienceKey()
	switch {
	case err != nil, e.audienceKeySent, e.admission != nil, e.opts.image != "":
	case wasAdmitted: // only the first run knew how the machine was approved
		e.Notef("if fleet reports that it does not know this machine's encryption key, run this on your workstation: fleet host audience %s %s",
			e.doc.Machine, audienceKey)
	default:
		e.Notef("before you send the first order to this machine, run this command on your workstation: fleet host audience %s %s", e.doc.Machine, audienceKey)
	}

	return nil
}
