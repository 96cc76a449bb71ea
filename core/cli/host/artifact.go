package host

import (
	"fleet.example/fleet/core/command"
)

func artifactCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "artifact",
		Summary: "build, verify and trust the archives that are installed on machines",
		Sub:     []*command.Command{artifactBuildCommand(b), artifactBundleCommand(b), artifactVerifyCommand(b), artifactTrustCommand(b)},
	}
}
