// The manual's links are written for GitHub, such as `flow.md#windows`. This points them at the modules of manual.rs.
{
  const text = document.currentScript.parentElement;
  const page = document.currentScript.dataset.page;
  const index = page ? "../" : "";
  const resolve = (link) => new URL(link, `file:///src/${page ?? "../docs/README.md"}`);
  const renamed = { "README.md": "overview/", "SECURITY.md": "security_policy/", "docs/README.md": "" };

  for (const link of text.querySelectorAll("a[href]:not([href^='#'], [href*=':'])")) {
    const { pathname, hash } = resolve(link.getAttribute("href"));
    const path = pathname.slice(1);
    const name = path.match(/^(?:docs\/)?(\w+)\.md$/)?.[1];
    if (name) {
      link.href = `${index}${renamed[path] ?? `${name.toLowerCase()}/`}index.html${hash}`;
    } else {
      link.replaceWith(...link.childNodes, ` (${path} in the source)`);
    }
  }
  for (const image of text.querySelectorAll("img")) {
    const { pathname } = resolve(image.getAttribute("src"));
    const picture = text.querySelector(`script[data-path="..${pathname}"]`);
    if (picture) image.src = `data:image/svg+xml,${encodeURIComponent(picture.text)}`;
  }
  for (const diagram of text.querySelectorAll(".language-mermaid")) {
    diagram.prepend("%% The source of a Mermaid diagram. GitHub shows it as a picture.\n");
  }
}
