package localstate

import (
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// ImageBuild has the flags with which this computer has last built an image. The team's record lacks them.
type ImageBuild struct {
	OS   string `json:"os"`
	Arch string `json:"arch"`
	Out  string `json:"out"` // without the directory, which may be gone
}

func (s Admissions) imageBuildFile(name string) string {
	return s.plane.file("image-" + name + ".json")
}

// KeepImageBuild takes the valid name of an image.
func (s Admissions) KeepImageBuild(name string, build ImageBuild) error {
	return writeJSON(s.imageBuildFile(name), build)
}

// ImageBuild returns nil if this computer has no readable record of the image.
func (s Admissions) ImageBuild(name string) (build *ImageBuild) {
	if wire.CheckName(name) != nil || durable.ReadJSON(s.imageBuildFile(name), &build) != nil {
		return nil
	}
	return build
}
