package api

import _ "embed"

// OpenAPI describes all routes in OpenAPI 3.0. It is generated from Routes and the types of package wire.
// After a change to either, run: go test ./planed/api -run OpenAPI -update
//
//go:embed openapi.json
var OpenAPI string
