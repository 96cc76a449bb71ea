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

// installSnapshot is what a repeated enrollment can change.
type installSnapshot struct {
	runningArtifact string // the artifact of the running agent, or ""
	settingsDigest  string // a digest of the settings files
}

func (e *enrollment) snapshotInstall(ctx context.Context) installSnapshot {
	var status wire.AgentStatus
	newMintClient(e.dirs.Runtime).call(ctx, "GET", wire.PathStatus, nil, &status) // it stays empty if no agent runs

	digest := sha256.New()
	for _, name := range []string{
		agentpath.ServiceFile, agentpath.NoRelaysFile, proxy.SettingFile, enroll.ArtifactSignersFile,
		agentpath.SignersFile, agentpath.OrderSignersFile, agentpath.LimitedSignersFile,
	} {
		content, _ := artifact.ReadFileLimited(filepath.Join(e.dirs.Data, name), maxKeyFile) // most are optional
		fmt.Fprintf(digest, "%q", content)
	}

	return installSnapshot{runningArtifact: status.ArtifactHash, settingsDigest: string(digest.Sum(nil))}
}

// printResult prints the result and the user's next steps.
func (e *enrollment) printResult(wasAdmitted bool) error {
	e.resultDoc.Status, e.resultDoc.CheckedIn = "enrolled", true
	if e.WantsJSON() {
		return e.PrintJSON(e.resultDoc)
	}

	words := "enrolled"
	if e.resultDoc.UpdatedToVersion != "" {
		words = "updated to " + e.resultDoc.UpdatedToVersion
	}

	e.Stdout.Printf("%s  %s, running and checked in (%s)\n", e.resultDoc.MachineID, words, e.resultDoc.ServiceManager)
	e.Notef("agentd is installed at %s", filepath.Join(e.dirs.Data, agentpath.CurrentLink, artifact.Agent))
	if !e.resultDoc.Changed {
		e.Notef("nothing was changed")
	}

	audienceKey, err := e.orderAudienceKey()
	switch {
	case err != nil, e.admitterHasAudienceKey, e.admission != nil, e.opts.firstBootDir != "":
	case wasAdmitted: // only the first run knew how the machine was approved
		e.Notef("if fleet reports that it does not know this machine's encryption key, run this on your workstation: fleet host audience %s %s",
			e.resultDoc.MachineID, audienceKey)
	default:
		e.Notef("before you send the first order to this machine, run this command on your workstation: fleet host audience %s %s", e.resultDoc.MachineID, audienceKey)
	}

	return nil
}
