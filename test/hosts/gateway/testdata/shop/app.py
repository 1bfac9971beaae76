"""A shop whose first page has 200 links. The tests of the readiness check break it in several ways."""

import os
import sqlite3
import sys
import threading

from flask import Flask, Response, abort, redirect, render_template
from jinja2 import DictLoader

CATEGORIES = "books games garden kitchen music office pets shoes sports tools toys watches".split()
POSTS = [f"2026/{month}/news-of-the-month" for month in range(1, 9)]
BUNDLES = {"app-5d41402a.js": "console.log('shop')", "site-7d793037.css": "body { margin: 0 }"}

app = Flask(__name__, static_folder=None)
app.jinja_loader = DictLoader({
    "index.html": """<!doctype html><title>Shop</title>
        <link rel="stylesheet" href="/assets/site-7d793037.css"><script src="/assets/app-5d41402a.js"></script>
        {% for id, name in products %}<a href="/products/{{ id }}">{{ name }}</a>{% endfor %}
        {% for name in categories %}<a href="/categories/{{ name }}">{{ name }}</a>{% endfor %}
        {% for post in posts %}<a href="/blog/{{ post }}">News</a>{% endfor %}
        <a href="/search">Search</a> <a href="/cart">Cart</a> <a href="/shipping">Shipping</a>
        <a href="/contact">Contact</a> <a href="/feed.xml">Feed</a>
        <a href="/session/end" rel="nofollow">Log out</a> <a href="/account/close" data-method="delete">Close</a>
        <a href="/newsletter/leave">Unsubscribe</a> <a href="/bye">No more mail</a> <a href="/?logout=1">Log out</a>""",
    "product.html": """<h1>{{ name }}</h1><a href="/products/{{ id }}/reviews">Reviews</a>""",
    "list.html": "{% for row in rows %}<p>{{ row }}</p>{% endfor %}",
})
index_lock = threading.Lock()


def query(sql, *args):
    db = sqlite3.connect(":memory:")
    db.execute("create table products (id, name, category)")
    rows = [(n, f"Product {n}", CATEGORIES[n % len(CATEGORIES)]) for n in range(1, 171)]
    db.executemany("insert into products values (?, ?, ?)", rows)
    return db.execute(sql, args).fetchall()


@app.after_request
def name_version(response):
    response.headers["Version"] = os.environ["VERSION"]
    return response


@app.get("/")
def index():
    products = query("select id, name from products")
    return render_template("index.html", products=products, categories=CATEGORIES, posts=POSTS)


@app.get("/robots.txt")
def robots():
    return Response("User-agent: *\nDisallow: /newsletter/\n", mimetype="text/plain")


@app.get("/assets/<name>")
def asset(name):
    if name not in BUNDLES:
        abort(404)
    return Response(BUNDLES[name], mimetype="text/css" if name.endswith(".css") else "text/javascript")


@app.get("/products/<int:id>")
def product(id):
    return render_template("product.html", id=id, name=query("select name from products where id = ?", id)[0][0])


@app.get("/products/<int:id>/reviews")
def reviews(id):
    stars = []
    return f"{sum(stars) / max(len(stars), 1)} stars"


@app.get("/categories/<name>")
def category(name):
    return render_template("list.html", rows=query("select name from products where category = ?", name))


@app.get("/blog/<path:post>")
def blog(post):
    import textwrap
    return textwrap.fill(post)


@app.get("/contact")
def contact():
    return os.environ.get("SUPPORT_MAIL", "help@shop.test")


@app.get("/shipping")
def shipping():
    return "Shipping is free."


@app.get("/cart")
def cart():
    return redirect("/cart/items")


@app.get("/cart/items")
def cart_items():
    return "The cart is empty."


@app.get("/search")
def search():
    with index_lock:
        return "Nothing was found."


@app.get("/feed.xml")
def feed():
    def entries():
        for post in POSTS:
            yield f"<entry>{post}</entry>"

    return Response(entries(), mimetype="application/xml")


@app.get("/bye")
def bye():
    return redirect("/newsletter/leave")


@app.get("/session/end")
@app.get("/account/close")
@app.get("/newsletter/leave")
def effect():
    print("A link has had its effect.", file=sys.stderr, flush=True)
    return "Done."
