package web

import (
	"html/template"
	"testing"

	"github.com/jba/templatecheck"
)

// A template names Go fields and methods, but would fail on a wrong name only when that branch is rendered.
func TestTemplatesNameExistingFields(t *testing.T) {
	pages := template.Must(template.New("pages.html").Funcs(templateFuncs).ParseFS(files, "*.html"))
	frame := template.Must(pages.Clone()) // without the views, whose data has no static type in a page

	for name, data := range map[string]any{
		"Audit":    &auditList{},
		"Batch":    &batchPage{},
		"Batches":  &batchList{},
		"Machine":  &machinePage{},
		"Machines": &machineList{},
		"Orders":   &orderList{},
		"Overview": &overviewPage{},
		"Releases": &releaseList{},
		"Users":    personList{},
	} {
		if err := templatecheck.CheckHTML(pages.Lookup(name), data); err != nil {
			t.Error(err)
		}
		template.Must(frame.New(name).Parse("view"))
	}

	if err := templatecheck.CheckHTML(frame, pageData{}); err != nil {
		t.Error(err)
	}
}
