package localstate

import (
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// ImageBuild holds the flags with which this workstation last built an image. They are stored locally because the
// team's record of the image omits them.
type ImageBuild struct {
	OS          string `json:"os"`
	Arch        string `json:"arch"`
	OutFileName string `json:"out"` // without the directory, which may be gone
}

func (s Admissions) imageBuildFile(name string) string {
	return s.plane.filePath("image-" + name + ".json")
}

// SaveImageBuild stores the flags of an image build. The caller must have validated the name, which becomes part of a
// file name.
func (s Admissions) SaveImageBuild(name string, build ImageBuild) error {
	return writeJSON(s.imageBuildFile(name), build)
}

// ImageBuild returns nil if this workstation has no readable record of the image.
func (s Admissions) ImageBuild(name string) (build *ImageBuild) {
	if wire.CheckName(name) != nil || durable.ReadJSON(s.imageBuildFile(name), &build) != nil {
		return nil
	}
	return build
}
