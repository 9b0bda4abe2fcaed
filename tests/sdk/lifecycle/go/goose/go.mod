module github.com/ticketing-lock/ticketing/tests/sdk/lifecycle/go/goose

go 1.27

require (
	github.com/mattn/go-sqlite3 v1.14.58
	github.com/pressly/goose/v3 v3.30.2
	github.com/ticketing-lock/ticketing/bindings/go/goose v0.10.0
	github.com/ticketing-lock/ticketing/tests/sdk/lifecycle/go v0.10.0
)

require (
	github.com/mfridman/interpolate v0.2.0 // indirect
	github.com/ticketing-lock/ticketing/bindings/go v0.10.0 // indirect
	go.uber.org/multierr v1.11.0 // indirect
	golang.org/x/sync v0.25.0 // indirect
)

replace (
	github.com/ticketing-lock/ticketing/bindings/go => ../../../../../bindings/go
	github.com/ticketing-lock/ticketing/bindings/go/goose => ../../../../../bindings/go/goose
	github.com/ticketing-lock/ticketing/tests/sdk/lifecycle/go => ../
)
