package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"os"
	"strings"

	"github.com/golang-migrate/migrate/v4"
	_ "github.com/golang-migrate/migrate/v4/database/postgres"
	_ "github.com/golang-migrate/migrate/v4/source/file"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
)

// recorder lets GORM's migrator read the catalogue, and keeps its definitions instead of running them.
type recorder struct {
	gorm.ConnPool
	script strings.Builder
}

func (r *recorder) ExecContext(_ context.Context, query string, args ...any) (sql.Result, error) {
	fmt.Fprintf(&r.script, "%s;\n", postgres.Dialector{}.Explain(query, args...))
	return driver.RowsAffected(0), nil
}

// generate writes and prints the migration that takes the database to the models.
func generate(db *gorm.DB, number string) {
	recorded := &recorder{ConnPool: db.ConnPool}
	db = must(gorm.Open(postgres.New(postgres.Config{Conn: recorded}), &gorm.Config{Logger: db.Logger}))
	check(db.AutoMigrate(models...))
	// AutoMigrate never drops a column, or makes a column NOT NULL.
	for _, model := range models {
		parsed := &gorm.Statement{DB: db}
		check(parsed.Parse(model))
		if !db.Migrator().HasTable(model) {
			continue
		}
		for _, column := range must(db.Migrator().ColumnTypes(model)) {
			nullable, _ := column.Nullable()
			if field := parsed.Schema.LookUpField(column.Name()); field == nil {
				check(db.Migrator().DropColumn(model, column.Name()))
			} else if nullable && field.NotNull {
				check(db.Migrator().AlterColumn(model, column.Name()))
			}
		}
	}
	check(os.MkdirAll("migrations", 0o755))
	check(os.WriteFile("migrations/"+number+"_step.up.sql", []byte(recorded.script.String()), 0o644))
	fmt.Print(recorded.script.String())
}

func migrateUp() {
	url := os.ExpandEnv("postgres://$PGHOST:$PGPORT/$PGDATABASE?sslmode=disable")
	check(must(migrate.New("file://migrations", url)).Up())
}
