// An mdBook preprocessor. The site contains only docs/, without its internals, so links to other files of the repository
// must become absolute. They lead to REPOSITORY_URL, such as https://github.com/OWNER/NAME/blob/main, or else to the
// files of this checkout.
import path from "node:path";
import { json } from "node:stream/consumers";
import { pathToFileURL } from "node:url";

/** A code block, which is left as it is, or the target of a relative link. */
const CODE_OR_LINK = /```.*?```|(?<=]\()(\.\.\/[^)\s]*)(?=\))/gs;

function rewrite(items, source, repository) {
  for (const { Chapter: chapter } of items) {
    if (!chapter?.source_path) continue;
    const directory = path.posix.dirname(path.posix.join(source, chapter.source_path.replaceAll("\\", "/")));
    chapter.content = chapter.content.replace(CODE_OR_LINK, (text, link) => {
      const file = link && path.posix.join(directory, link);
      const isOnSite = file?.startsWith(`${source}/`) && !file.startsWith(`${source}/internals/`);
      return file && !isOnSite ? `${repository}/${file}` : text;
    });
    rewrite(chapter.sub_items, source, repository);
  }
}

// mdBook first asks whether a renderer is supported, and takes a successful exit as yes.
if (process.argv[2] !== "supports") {
  const [context, book] = await json(process.stdin);
  rewrite(book.items, context.config.book.src, process.env.REPOSITORY_URL ?? pathToFileURL(context.root).href);
  process.stdout.write(JSON.stringify(book));
}
