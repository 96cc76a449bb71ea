// Package helpcodes holds the tables of core/cli/helpcodes against the source code. Its tests find every code and schema
// that the programs use, generate the JSON Schemas from the Go types and their comments,
// and validate the golden files with them.
package catalog
