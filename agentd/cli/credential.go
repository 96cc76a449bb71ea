package cli

import (
	"context"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

type credentialInstallOptions struct {
	replace bool
}

func credentialCommand() *command.Command {
	var opts credentialInstallOptions
	return &command.Command{Name: "credential", Summary: "manage this machine's credential", Sub: []*command.Command{{
		Name: "install", Summary: "install a credential from standard input",
		Help: "The input is a " + wire.SchemaCredential + " document. Installing the same credential again\n" +
			"changes nothing. Without --replace, a credential that works is never replaced.",
		Flags: append(command.JSONFlags(false), command.Bool(&opts.replace, "replace", "replace a credential even if it works")),
		Run:   withDirs(opts.run),
	}, repointCommand()}}
}

func (opts *credentialInstallOptions) run(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	doc, err := credential.ReadDocument(c.Stdin)
	if err != nil {
		return err
	}

	if err := makeDataDir(d.Data); err != nil {
		return err
	}

	outcome, err := installCredential(credential.Open(credential.Dir(d.Data)), d.Data, doc, opts.replace)
	if err != nil {
		return err
	}

	// Tell a running agent to use the credential at once. If none is running, agentd reads the
	// credential when it starts.
	notified := newMintClient(d.Runtime).call(ctx, "POST", wire.PathReload, nil, nil) == nil
	if c.WantsJSON() {
		return c.PrintJSON(credentialInstalledDoc{schemaInstalled, doc.MachineID, doc.Generation, outcome, notified})
	}

	sentence := map[string]string{
		credential.Installed: "installed the credential of %s, generation %d",
		credential.Unchanged: "the credential of %s, generation %d, is already installed",
		credential.Replaced:  "replaced the old credential with that of %s, generation %d",
	}[outcome]

	c.Notef(sentence, doc.MachineID, doc.Generation)
	return nil
}

// installCredential installs a credential, which may give the device a new ID.
func installCredential(creds *credential.Store, data string, doc *wire.Credential, replace bool) (outcome string, _ error) {
	if former := creds.MachineID(); former != "" && former != doc.MachineID {
		if err := release.RecordFormerMachine(data, former); err != nil {
			return "", err
		}
	}
	return creds.Install(doc, replace)
}

const schemaInstalled = "fleet.credential-installed/v1"

// credentialInstalledDoc is the document fleet.credential-installed/v1.
type credentialInstalledDoc struct {
	Schema            string `json:"schema"`
	MachineID         string `json:"machine"`    // the machine's ID
	Generation        int64  `json:"generation"` // the generation of the credential
	Status            string `json:"status"`     // one of "installed", "same" (it was already installed) and "replaced"
	AgentToldToReload bool   `json:"agent_told"` // true if a running agent was told to load the credential
}
