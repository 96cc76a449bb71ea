package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

const (
	maxPlaneDocument = 256 << 10
	reachTimeout     = 10 * time.Second
)

func repointCommand() *command.Command {
	return &command.Command{
		Name: "repoint", Summary: "replace the plane's URL or root certificate if the stored one does not work",
		Help: "The input is a JSON object with the fields url and roots_pem. Nothing changes if the stored\n" +
			"values work or the new ones do not. The credential is kept. fleet install runs this command.",
		Run: withDirs(runRepoint),
	}
}

// runRepoint keeps stored values that work, because the installer's own root may be the outdated one.
func runRepoint(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	var doc wire.PlaneEndpoint
	if json.NewDecoder(io.LimitReader(c.InterruptibleStdin(), maxPlaneDocument)).Decode(&doc) != nil {
		return fault.Usagef("the input is not a JSON object with the fields url and roots_pem")
	}

	store := credential.Open(credential.Dir(d.Data))
	stored, _ := store.PlaneAndGate()
	given := credential.PlaneConfig{URL: doc.URL, RootsPEM: doc.RootsPEM}
	if stored != nil && stored.URL == given.URL && stored.RootsPEM == given.RootsPEM {
		return nil
	}

	source := proxy.SettingSource{DataDir: d.Data, ServiceEnvSetting: proxy.FromEnv(c.Getenv)}
	via := source.Current()
	// The stored values come last, so that a plane that is just starting does not make them look wrong.
	if !canReachPlane(ctx, given, via) {
		return nil
	}
	if stored != nil && canReachPlane(ctx, *stored, via) {
		return nil
	}

	if err := store.ReplaceURLAndRoots(given.URL, given.RootsPEM); err != nil {
		return fmt.Errorf("cannot write the plane's URL and roots: %w", err)
	}

	newMintClient(d.Runtime).call(ctx, "POST", wire.PathReload, nil, nil) // an agent that is not running reads the file when it starts
	_, err := c.Stdout.Printf("replaced the URL and root with which the machine could not reach the plane\n")
	return err
}

// canReachPlane reports whether the plane answers a request without a credential.
func canReachPlane(ctx context.Context, p credential.PlaneConfig, via proxy.Setting) bool {
	client, err := plane.New(p, nil, via)
	if err != nil {
		return false
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	return client.CheckConnection(ctx) == nil
}
