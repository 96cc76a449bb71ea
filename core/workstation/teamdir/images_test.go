package teamdir

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/join"
)

func (c *computer) addImage() join.ImageVerifier {
	image, err := join.NewImageKey().Verifier()
	must(c.t, err)
	must(c.t, c.writer().AddImage("kiosk", c.name, image, time.Now()))
	c.wantProblem("")
	return image
}

func TestImageOutlastsItsMaker(t *testing.T) { // R7
	dana, _, mo := newTeam(t)
	image := mo.addImage()
	dana.pull(mo)
	dana.editList(false, removing(mo.person))
	dana.wantProblem("")

	record := dana.accepted.Chain.Images[image.PublicSigningKey]
	if got, fits := record.DecryptSecret(dana.teamKeys); !fits || got.SealSecret.Reveal() != image.SealSecret.Reveal() || record.MadeBy != "mo" {
		t.Errorf("cannot open %+v", record)
	}

	later := mo.addImage()
	dana.pull(mo)
	if _, counts := dana.accepted.Chain.Images[later.PublicSigningKey]; counts {
		t.Error("a person who has left has added an image")
	}
}

func TestRetirementCannotBeUndone(t *testing.T) { // R7, R46
	dana, ada, mo := newTeam(t)
	image := dana.addImage()
	before := dana.snapshot()
	mo.pull(dana)
	must(t, mo.writer().RetireImages([]Image{mo.accepted.Chain.Images[image.PublicSigningKey]}))
	dana.pull(mo)
	dana.editList(false, removing(mo.person))
	must(t, dana.writer().AddImage("kiosk", "dana", image, time.Now()))
	ada.pull(dana)
	dana.checkOut(before)
	for _, c := range []*computer{dana, ada} {
		if !c.accepted.Chain.Images[image.PublicSigningKey].Retired {
			t.Errorf("%s would approve the image's copies", c.name)
		}
	}
}

func TestImageLeavesNoSecretAndNoNewFieldOfState(t *testing.T) {
	dana, _, _ := newTeam(t)
	image := dana.addImage()
	files, _ := filepath.Glob(filepath.Join(dana.dir, ImagesDir, "*"))
	record, err := os.ReadFile(files[0])
	if err != nil || bytes.Contains(record, []byte(image.SealSecret.Reveal())) {
		t.Errorf("the directory has %s: %v", record, err)
	}
	if state, err := json.Marshal(dana.accepted); err != nil || bytes.Contains(bytes.ToLower(state), []byte(`"images":`)) {
		t.Errorf("released programs would reject %s: %v", state, err)
	}
}
