module github.com/ticketing-lock/ticketing/tests/sdk/application/gocron

go 1.27

require (
	github.com/go-co-op/gocron/v2 v2.23.2
	github.com/ticketing-lock/ticketing/bindings/go v0.10.0
	github.com/ticketing-lock/ticketing/bindings/go/gocron v0.10.0
)

require (
	github.com/google/uuid v1.6.0 // indirect
	github.com/jonboulle/clockwork v0.5.0 // indirect
	github.com/robfig/cron/v3 v3.0.1 // indirect
)

replace (
	github.com/ticketing-lock/ticketing/bindings/go => ../../../../bindings/go
	github.com/ticketing-lock/ticketing/bindings/go/gocron => ../../../../bindings/go/gocron
)
