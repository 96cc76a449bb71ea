package install

import (
	"context"
	"errors"
	"fmt"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/addplugins"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/steps"
)

// ReasonToKeepAgent says why an install leaves a machine's agent as it is. It returns "" if the install replaces the agent.
func ReasonToKeepAgent(has artifact.Contents, offered addplugins.Recipe) string {
	if artifact.IsNewerVersion(has.AgentVersion, offered.AgentVersion) {
		return fmt.Sprintf("keeping agent %s because this workstation only has the older %s", has, offered.AgentVersion)
	}
	if err := checkInstallKeepsPlugins(has, offered); err != nil {
		return fmt.Sprintf("keeping agent %s because otherwise %s", has.AgentVersion, fault.Of(err).Msg)
	}
	return ""
}

// checkInstallKeepsPlugins allows only the downgrades that the team's pins permit, because an install has no flags for losses.
func checkInstallKeepsPlugins(has artifact.Contents, offered addplugins.Recipe) error {
	return has.CheckPluginsKept(offered.Contents, "", offered.AllowedLosses(has, artifact.AllowedPluginLosses{}))
}

// chooseArtifact picks the artifact for a host that has the version `current`. It fails if the artifact neither fits on the
// disk nor is there already.
func (op *installer) chooseArtifact(ctx context.Context, current steps.StoredVersion) (err error) {
	inst := op.inst
	if op.artifact, op.artifactChoiceNote, err = op.pickInstalledOrOffered(ctx, current); err != nil {
		return err
	}

	op.activation = steps.Activation{Runner: op.runner, Inst: inst, TargetVersion: op.artifact.ID}
	full := artifact.CheckSpace(inst.Facts.ExistingBaseDir, inst.Facts.FreeKiB, inst.Facts.FreeInodes)
	if full == nil {
		return nil
	}

	there, err := steps.IsVersionIntact(ctx, inst.RemoteShell, inst.Dirs.Data, op.artifact)
	if err != nil || !there {
		return errors.Join(err, full)
	}

	return nil
}

// pickInstalledOrOffered returns the machine's own artifact if that is newer or has more plugins, and else that of this
// computer. An older agent can replace a damaged one, but not at the cost of a plugin.
func (op *installer) pickInstalledOrOffered(ctx context.Context, current steps.StoredVersion) (_ *artifact.Artifact, note string, _ error) {
	inst := op.inst
	recipe, err := op.env.ArtifactComposer.RecipeWithAllPlugins(inst.Facts.GOOS, inst.Facts.GOARCH)
	if err != nil {
		return nil, "", err
	}

	if why := ReasonToKeepAgent(current.Contents, recipe); why != "" {
		kept, err := inst.IntactArtifact(ctx, current)
		if kept != nil || err != nil {
			return kept, why, err
		}
		if err := checkInstallKeepsPlugins(current.Contents, recipe); err != nil {
			return nil, "", fault.New(fault.Refused, artifact.CodePluginKept, "cannot replace the damaged agent: %s", fault.Of(err).Msg).
				WithHint("first install the machine's plugins on this workstation (fleet help plugin install)")
		}
		note = fmt.Sprintf("replacing the damaged agent %s with the older %s", current.AgentVersion, recipe.AgentVersion)
	}

	art, err := signUnlessInstalled(ctx, inst, current.ID, recipe)
	return art, note, err
}

// signUnlessInstalled returns the artifact of a recipe. If the machine has it as its version `current`, no key is needed.
func signUnlessInstalled(ctx context.Context, inst *steps.Installation, current string, recipe addplugins.Recipe) (*artifact.Artifact, error) {
	art, err := recipe.Pack()
	if err != nil {
		return nil, err
	}
	if art.Signature == nil && art.ID == current {
		if intact, err := steps.IsVersionIntact(ctx, inst.RemoteShell, inst.Dirs.Data, art); intact || err != nil {
			return art, err
		}
	}
	return recipe.PackAndSign()
}
