package framework

// The files in which frameworks are configured.
const (
	nextConfig    = "next.config.ts next.config.mjs next.config.js"
	svelteConfig  = "svelte.config.js svelte.config.ts vite.config.ts vite.config.js"
	astroConfig   = "astro.config.mjs astro.config.ts astro.config.js"
	prismaSchema  = "prisma/schema.prisma"
	drizzleConfig = "drizzle.config.ts drizzle.config.js drizzle.config.mjs"
	railsDB       = "config/database.yml"
	laravelDB     = "config/database.php"
)

var (
	byURL = []string{"DATABASE_URL"}

	railsOnPostgres = func(name string) Sign {
		return Sign{Files: railsDB, Pattern: `(?s)adapter: postgresql.*\n  ` + name + `:`}
	}
	laravelOnSQLite = Sign{Files: laravelDB, Pattern: `'DB_CONNECTION',\s*'sqlite'`}
	prismaByURL     = Sign{Files: prismaSchema, Pattern: `provider\s*=\s*"sqlite"\s*(?:url\s*=\s*env\("DATABASE_URL"\)|\})`}

	prismaData = []Data{
		{If: Sign{Files: prismaSchema, Pattern: `url\s*=\s*"file:([\w.][\w./-]*)`}, Path: "prisma/$1", File: true},
		{If: prismaByURL, Path: "prisma/data.db", File: true, Unless: byURL},
	}
	prismaVariables = []Variable{{If: prismaByURL, Name: "DATABASE_URL", Value: "file:${APP}/prisma/data.db"}}

	drizzleByURL     = Sign{Files: drizzleConfig, Pattern: `(?s)['"]sqlite['"].*env\.DATABASE_URL|env\.DATABASE_URL.*['"]sqlite['"]`}
	drizzleData      = []Data{{If: drizzleByURL, Path: "local.db", File: true, Unless: byURL}}
	drizzleVariables = []Variable{
		{If: Sign{"npm:@libsql/client", drizzleConfig, drizzleByURL.Pattern}, Name: "DATABASE_URL", Value: "file:${APP}/local.db"},
		{If: Sign{"npm:better-sqlite3", drizzleConfig, drizzleByURL.Pattern}, Name: "DATABASE_URL", Value: "${APP}/local.db"},
	}
)

// table has the frameworks. One that builds on another, as many do on Vite, comes before it.
var table = []Framework{
	{
		Name: "Rails", Sign: Sign{Files: "config/application.rb", Pattern: `Rails::Application`},
		Data: []Data{
			{If: Sign{Files: railsDB, Pattern: `database: storage/production`}, Path: "storage"},
			{If: Sign{Files: railsDB, Pattern: `database: (db/production\.sqlite3)`}, Path: "$1", File: true, Unless: byURL},
			{If: Sign{Files: "db/schema.rb", Pattern: `active_storage_blobs`}, Path: "storage", Uploads: true},
		},
		Variables: []Variable{
			{If: Sign{Files: "config/credentials.yml.enc"}, Name: "RAILS_MASTER_KEY", Ask: "it is in config/master.key", Unless: "SECRET_KEY_BASE"},
			{If: Sign{Files: "config/puma.rb", Pattern: `SOLID_QUEUE_IN_PUMA`}, Name: "SOLID_QUEUE_IN_PUMA", Value: "true"},
			{If: railsOnPostgres("cache"), Name: "CACHE_DATABASE_URL", Value: "${DATABASE_URL}_cache"},
			{If: railsOnPostgres("queue"), Name: "QUEUE_DATABASE_URL", Value: "${DATABASE_URL}_queue"},
			{If: railsOnPostgres("cable"), Name: "CABLE_DATABASE_URL", Value: "${DATABASE_URL}_cable"},
		},
	},
	{
		Name: "Laravel", Sign: Sign{Files: "artisan"},
		Data: []Data{
			{If: laravelOnSQLite, Path: "database/database.sqlite", File: true, Unless: []string{"DATABASE_URL", "DB_URL", "DB_HOST"}},
			{Path: "storage/app", Uploads: true, Unless: []string{"AWS_BUCKET"}},
		},
		Variables: []Variable{
			{Name: "APP_KEY", Ask: "'php artisan key:generate --show' makes one"},
			{Name: "APP_URL", Value: "https://${SKEP_HOST}"},
			{Name: "DB_URL", Value: "${DATABASE_URL}"},
		},
	},
	{
		Name: "Phoenix", Sign: Sign{Files: "mix.exs", Pattern: `:phoenix\b`},
		Variables: []Variable{{Name: "SECRET_KEY_BASE", Generate: true}, {Name: "PHX_HOST", Value: "${SKEP_HOST}"}},
	},

	{
		Name: "Django", Sign: Sign{Files: DjangoSettings}, Release: "python manage.py migrate --noinput",
		Data: []Data{
			{
				If: Sign{Files: DjangoSettings, Pattern: `BASE_DIR\s*[/,]\s*['"](\w[\w./-]*\.(?:sqlite3?|db))['"]`}, Path: "$1", File: true,
				Unless: byURL, Reads: Sign{Files: DjangoSettings, Pattern: `DATABASE_URL|dj_database_url|env\.db`},
			},
			{If: Sign{Files: DjangoSettings, Pattern: `MEDIA_ROOT\s*=.*BASE_DIR\s*[/,]\s*['"](\w[\w./-]*)['"]`}, Path: "$1", Uploads: true},
		},
		Variables: []Variable{
			{If: Sign{Files: DjangoSettings, Pattern: `SECRET_KEY\s*=[^'"]*[(\[]\s*['"](\w*SECRET_KEY)['"]`}, Name: "$1", Generate: true},
			{If: Sign{Files: DjangoSettings, Pattern: `SECRET_KEY = ['"]django-insecure`}, Name: "SECRET_KEY", Generate: true, ForRecipe: true},
			{Name: "SKEP_HOST", Value: "${SKEP_HOST}", ForRecipe: true},
		},
	},
	{Name: "FastAPI", Sign: Sign{Package: "python:fastapi"}, Start: "uvicorn $APP --host 0.0.0.0 --port $PORT"},
	{Name: "Flask", Sign: Sign{Package: "python:flask"}, Start: "gunicorn $APP --bind 0.0.0.0:$PORT --threads 4"},

	{Name: "Next.js", Sign: Sign{"npm:next", nextConfig, `output:\s*['"]export['"]`}, Site: "out"},
	{Name: "Next.js", Sign: Sign{Package: "npm:next"}, Start: "next start", Variables: []Variable{{Name: "HOSTNAME", Value: "0.0.0.0"}}},
	{Name: "Nuxt", Sign: Sign{"npm:nuxt", "package.json", `"build":\s*"nux[ti] generate`}, Site: ".output/public"},
	{Name: "Nuxt", Sign: Sign{Package: "npm:nuxt"}, Start: "node .output/server/index.mjs"},
	{Name: "SvelteKit", Sign: Sign{"npm:@sveltejs/kit", svelteConfig, `adapter-node`}, Start: "node build"},
	{Name: "SvelteKit", Sign: Sign{"npm:@sveltejs/kit", svelteConfig, `fallback:`}, Site: "build", SinglePage: true},
	{Name: "SvelteKit", Sign: Sign{"npm:@sveltejs/kit", svelteConfig, `adapter-static`}, Site: "build"},
	// adapter-auto takes adapter-node if it finds this variable.
	{
		Name: "SvelteKit", Sign: Sign{"npm:@sveltejs/kit", svelteConfig, `adapter-auto`}, Start: "node build", BuildEnv: "GCP_BUILDPACKS=true",
		Extra: ExtraPackage{
			If:   Sign{Files: "package.json", Pattern: `"@sveltejs/adapter-auto":\s*"[~^]?[3-7]\.`},
			Name: "@sveltejs/adapter-node@5",
		},
	},
	{Name: "SvelteKit", Sign: Sign{Package: "npm:@sveltejs/kit"}, Refusal: "its adapter is for another platform: use @sveltejs/adapter-node"},
	{Name: "Astro", Sign: Sign{"npm:astro", astroConfig, `@astrojs/node`}, Start: "node dist/server/entry.mjs"},
	{Name: "Astro", Sign: Sign{"npm:astro", astroConfig, `adapter:`}, Refusal: "its adapter is for another platform: use @astrojs/node"},
	{Name: "Astro", Sign: Sign{Package: "npm:astro"}, Site: "dist"},
	{Name: "React Router", Sign: Sign{"npm:@react-router/dev", "react-router.config.ts", `ssr:\s*false`}, Site: "build/client", SinglePage: true},
	{Name: "Nest", Sign: Sign{Package: "npm:@nestjs/core"}, Start: "node dist/main"},
	{Name: "Angular", Sign: Sign{Package: "npm:@angular/ssr"}, Start: "node dist/*/server/server.mjs"},
	{Name: "Angular", Sign: Sign{Package: "npm:@angular/core"}, Site: "dist/*/browser", SinglePage: true},
	{Name: "Create React App", Sign: Sign{Package: "npm:react-scripts"}, Site: "build", SinglePage: true},
	{Name: "Docusaurus", Sign: Sign{Package: "npm:@docusaurus/core"}, Site: "build"},
	{Name: "Vite", Sign: Sign{Package: "npm:vite", Files: "index.html"}, Site: "dist", SinglePage: true},

	{
		Name: "Prisma", Sign: Sign{Package: "npm:prisma", Files: prismaSchema + " prisma/migrations"}, Data: prismaData, Variables: prismaVariables,
		Prepare: "prisma generate", Release: "prisma migrate deploy",
		Migrations: Migrations{
			Folder: "prisma/migrations", Generate: "npx prisma migrate dev",
			NeededIf: Sign{Files: prismaSchema, Pattern: `provider\s*=\s*"(?:sqlite|postgres|mysql)`},
		},
	},
	{
		Name: "Drizzle", Sign: Sign{Package: "npm:drizzle-kit", Files: drizzleConfig}, Data: drizzleData, Variables: drizzleVariables,
		Release: "drizzle-kit migrate",
		Migrations: Migrations{
			Folder: "drizzle", Generate: "npx drizzle-kit generate",
			Setting: Sign{Files: drizzleConfig, Pattern: `\bout:\s*['"](?:\./)?(\w[\w/-]*)['"]`},
		},
	},
}
